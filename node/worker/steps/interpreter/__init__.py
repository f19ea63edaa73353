"""What relies on the internals of CPython and asyncio."""
