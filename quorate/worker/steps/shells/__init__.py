"""How each kind of handler waits for steps. No shell inherits from another."""
