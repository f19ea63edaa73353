"""The node's process, the command line, and the QueueSync request queue.

Programs written for earlier releases import the names in `__all__` from here. New names go only
into `quorate`. Here, `Worker` is that of QueueSync, and `TaskWorker` is `quorate.Worker`.
"""

from typing import TYPE_CHECKING

from quorate import exports, former_names

__all__ = [
    "Context", "Coordinator", "GiveUp", "Handler", "TaskWorker", "Worker", "WorkerSettings",
    "schedule", "task",
]  # fmt: skip

if TYPE_CHECKING:
    from quorate import Context, GiveUp, Handler, WorkerSettings, schedule, task
    from quorate.node.queuesync import Coordinator, Worker
    from quorate.worker.worker import TaskWorker
else:
    _LOCAL_HOMES = {
        "Coordinator": "node.queuesync",
        "TaskWorker": "worker.worker",
        "Worker": "node.queuesync",
    }
    _HOMES = {name: _LOCAL_HOMES.get(name) or exports.HOMES[name] for name in __all__}

    def __getattr__(name: str) -> object:
        return exports.load(__name__, _HOMES, name)


former_names.install()
if __name__ == "node":  # Programs written for Quorate 0.1.0 import this package as `node`.
    _IS_FORMER_NAME = True
    __path__ = former_names.path_of(__name__, __path__)
