"""Erases a tenant: its tasks, and all its other records in the state."""
