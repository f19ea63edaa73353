"""A local cluster: nodes and workers as child processes on this host."""
