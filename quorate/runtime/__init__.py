"""Process-level support for clients, workers and nodes: threads, signals, forks and output."""
