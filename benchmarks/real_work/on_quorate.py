"""The task for `quorate worker`."""

from real_work.work import work

from quorate import task

run = task("run")(work)
