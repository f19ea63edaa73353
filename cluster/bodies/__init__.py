"""The large bodies of tasks on this node: their files, and how they are fetched and deleted."""
