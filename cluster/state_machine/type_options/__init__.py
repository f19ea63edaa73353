"""The default options of task types, which workers declare when they register."""
