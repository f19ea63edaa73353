"""Topics: messages to all present subscribers, outside the log and the state."""
