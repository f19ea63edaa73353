"""Queries that count the work that is stuck or failing. No rule depends on them."""
