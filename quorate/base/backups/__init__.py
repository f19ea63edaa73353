"""The frames of a backup, and how nodes and clients check and save one."""
