"""`quorate doctor`: queries the nodes, judges their state, and writes a bundle for bug reports."""
