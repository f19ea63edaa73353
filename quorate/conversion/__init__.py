"""Converts Python values to plain values, and plain values to annotated types."""
