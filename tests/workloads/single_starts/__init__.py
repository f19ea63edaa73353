"""Tasks that start at most once. The common submitters and workers make and run them."""
