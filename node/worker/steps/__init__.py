"""The steps of handlers: `context.step`, `sleep`, `signal`, `all`, `first` and `restart`.

`workflow.py` creates the steps (`kinds.py`). From them and the saved ones (`journal.py`),
`replay.py` decides without I/O what a run does next, and `matching.py` whether it may go on at all.
`leased.py` carries the decisions out for a worker, `ordered.py` adds what the branches of an async
handler need, and `bare.py` does it for a test. docs/internals/replay.md explains the rules.
"""
