"""`quorate doctor`: asks the nodes, judges their answers, and writes a bundle for bug reports."""
