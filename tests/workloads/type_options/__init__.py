"""The options of task types, and runs that a worker fails to start."""
