"""Simulated hosts (clock, event loop, disk, network) that run the product's real replica code."""
