"""Workflows that come back from a backup."""
