"""The worker: runs the handlers of tasks and reports their outcomes.

The files at the top are what handlers import, and they load none of the worker. `worker.py` and
`executor.py` build it from the folders. docs/internals/source.md lists the layers.
"""
