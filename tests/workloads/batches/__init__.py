"""Handlers that run batches."""
