"""The erasure of tenants."""
