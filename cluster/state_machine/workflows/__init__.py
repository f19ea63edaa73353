"""All rules about steps: what workers and clients do with them, and what follows a task's end."""
