"""The disk quota as a part of the state. `memory/disk_quota.py` has its rules."""
