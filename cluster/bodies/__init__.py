"""Stores, fetches and deletes *bodies*: the large values that the state only refers to."""
