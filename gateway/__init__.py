"""A node's HTTP server, its dashboard, and the proxy `quorate gateway`."""
