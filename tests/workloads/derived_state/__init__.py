"""The state machine's own invariants, checked on every simulated node."""
