"""Tries code against tasks that the cluster has saved: `quorate check` and `quorate replay`.

`saved_tasks.py` and `exports.py` read a task, `local_run.py` replays it with the worker's own code,
and `judging.py` judges the replay. `survey.py` does so for a whole cluster. None of them writes
to the cluster.
"""
