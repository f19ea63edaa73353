"""The steps of handlers: `context.step`, `sleep`, `signal`, `all`, `first` and `restart`.

A *run* is one call of the handler, under one lease. It replays the saved steps (the *journal*), in
which each ended step has a *position*. A *branch* is an asyncio task or a thread that uses steps.

`workflow.py` creates the steps (`kinds.py`), and `matching/` finds the saved ones. `core/` decides
what a run does next: begin with its `phases.py`. `running/` carries that out, behind one of the
`shells/`. docs/internals/replay.md explains the rules. Tasks store the modules of exceptions, so
`errors.py`, `kinds.py` and `patches.py` must not move.
"""
