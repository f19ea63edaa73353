"""A node's process, several of them on one host, and the QueueSync request queue."""
