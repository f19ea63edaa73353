"""The comparison of the nodes' states, and the repair of a diverged node."""
