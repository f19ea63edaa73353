"""The indexes in which the scheduler finds the next task and worker without a scan.

They only make it fast. What it decides is defined in `docs/internals/scheduler.md`.
"""
