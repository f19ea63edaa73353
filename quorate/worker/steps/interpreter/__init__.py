"""The code that relies on internals of CPython and asyncio. `self_check.py` tests those."""
