"""Flow control: per-key ordering, limits, fair scheduling of tenants, and unique tasks."""
