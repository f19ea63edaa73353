"""Limits, keys, tenants and unique tasks."""
