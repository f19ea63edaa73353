"""Faults of a simulated cluster: their data type, random generation and injection."""
