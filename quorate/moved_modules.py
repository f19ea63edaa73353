"""Quorate 0.7.0 had a module with this name. Its contents are now in `former_names.py`."""

from quorate.former_names import MOVED, current_name, released_name  # noqa: F401 - Re-exported.
