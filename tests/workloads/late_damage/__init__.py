"""The repair of files that are damaged while their node runs."""
