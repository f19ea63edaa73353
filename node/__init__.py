"""The node's process, the command line, and the QueueSync request queue."""
