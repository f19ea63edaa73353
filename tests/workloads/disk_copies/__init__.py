"""Data directories that are restored from older copies, or used twice."""
