"""Queries that search, count and explain across all features. No rule imports them.

A query that only shows a feature's own records stands in that feature's folder.
"""
