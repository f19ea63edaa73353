"""Followers that catch up over a slow link."""
