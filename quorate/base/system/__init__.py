"""What differs between Linux, macOS and Windows.

No other module asks which system it runs on. Only `chaos/` may use calls that Windows lacks
(`tests/systems/test_calls.py`).
"""
