"""The disk quota."""
