"""What relies on the internals of CPython and asyncio. `self_check.py` tries them."""
