"""Idempotency keys, and submissions that repeat an id."""
