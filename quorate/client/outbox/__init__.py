"""The outbox: tasks that are submitted when the application's own transaction has committed."""
