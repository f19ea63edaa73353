"""Retries that handlers choose."""
