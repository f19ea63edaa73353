"""Protection against bugs: halting at an entry that raises, comparing the nodes, and healing."""
