"""Encrypts the values that are annotated `Encrypted`. Nodes never use it, and have no key."""
