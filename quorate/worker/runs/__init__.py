"""What surrounds a run of a handler, in the worker or in a process: its call, logs and traces."""
