"""The maintenance mode, refused types and cancelled operations."""
