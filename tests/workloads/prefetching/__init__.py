"""Prefetched tasks that have a timeout."""
