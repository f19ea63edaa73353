"""Many workers, tags and limits."""
