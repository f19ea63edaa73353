"""The processes that run handlers, and how the worker's own process reloads and ends."""
