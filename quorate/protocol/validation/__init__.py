"""The rules for the fields of requests. Nodes, clients and the command line apply them."""
