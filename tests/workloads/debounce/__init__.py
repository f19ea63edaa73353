"""Debounced submissions."""
