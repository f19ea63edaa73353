"""The state of a run, and its decisions. Nothing here has I/O, a clock or a lock."""
