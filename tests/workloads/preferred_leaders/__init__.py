"""Nodes with priorities as leaders."""
