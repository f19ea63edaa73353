"""Runs that take longer than their timeouts."""
