"""Messages: signals that start their task if needed, and are not lost when the task completes."""
