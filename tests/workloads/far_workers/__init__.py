"""Workers and clients behind narrow links."""
