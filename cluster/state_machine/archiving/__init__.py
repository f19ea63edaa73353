"""Moves ended tasks and idempotency keys into the archive, and removes them from it."""
