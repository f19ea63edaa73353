"""Erases a tenant: its tasks, and all else that the state has of it."""
