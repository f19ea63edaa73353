"""What workers and clients do with steps, and what follows when a task ends."""
