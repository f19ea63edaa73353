"""Rules that later versions have replaced. Only old logs and snapshots need them.

They are released, and must not change. Each module has the layer of the code that has replaced it.
"""
