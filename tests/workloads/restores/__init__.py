"""Restores after which the old nodes return."""
