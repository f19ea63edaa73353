"""Workers that stop sending heartbeats, and tasks that kill their workers."""
