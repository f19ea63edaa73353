"""A week of statistics on queues, task types and tenants."""
