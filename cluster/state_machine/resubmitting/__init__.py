"""Brings a workflow back from a backup, with its steps and its descendants."""
