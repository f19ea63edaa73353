"""A Django project with tenants, on PostgreSQL."""
