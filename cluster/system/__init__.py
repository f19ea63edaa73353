"""What differs between Linux, macOS and Windows.

No other module asks which system it runs on. Those that only nodes and workers run may use what
Linux and macOS have in common (`tests/systems/test_calls.py`).
"""
