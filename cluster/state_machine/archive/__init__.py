"""The formats of the archive, and how rules and queries read it. `archiving/` fills it."""
