"""Uploads in chunks."""
