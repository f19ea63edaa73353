"""The replicated state machine, the Raft log, and the replica that connects them."""
