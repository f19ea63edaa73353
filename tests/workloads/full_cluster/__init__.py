"""Workflows that together need more than the disk quota."""
