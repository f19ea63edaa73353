"""The steps of handlers: `context.step`, `sleep`, `signal`, `all`, `first` and `restart`.

`replay.py` decides without I/O what a run does next, from the saved steps (`journal.py`) and those
that the handler waits for (`kinds.py`). `workflow.py` creates the steps. `leased.py` carries the
decisions out for a worker, through `link.py` or `process_link.py`, and `bare.py` for a test.
"""
