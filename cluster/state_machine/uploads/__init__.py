"""Large data and results: they are written and read in chunks."""
