"""Sizes at their limits."""
