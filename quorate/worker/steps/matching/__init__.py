"""Gives each step its full name, and finds the saved step that belongs to it."""
