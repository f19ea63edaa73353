"""What all routes have in common: problems, replies, queries and the sizes of responses."""
