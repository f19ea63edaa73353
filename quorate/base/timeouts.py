"""The time limit of nodes from which clients derive their own."""

PROPOSE_TIMEOUT_SECONDS = 5.0  # Includes any time spent waiting for a leader to be elected.
