"""Tasks that fail with status codes, and a person who selects them by error or by argument."""
