"""The routes of tasks and dead letters."""

from __future__ import annotations

from quorate.cluster.state_machine.operations.records import OperationKind
from quorate.gateway.access.roles import Role
from quorate.gateway.api import (
    queues,
    searches,
    task_path,
    tasks,
)
from quorate.gateway.api.route import Route, Told
from quorate.gateway.resources.submissions import BATCH
from quorate.gateway.resources.task_options import SUBMISSION
from quorate.gateway.schema import (
    queries,
    request_bodies,
    response_schemas,
    task_filters,
    worker_bodies,
)

_LEASED = ("task_unknown", "lease_lost")
_SUBMITTING = (
    *("id_conflict", "idempotency_conflict", "upgrade_pending"),
    *("cluster_full", "idempotency_full", "queue_full"),
)


def _acting(kind: OperationKind, says: str) -> Told:
    """Build the OpenAPI description of a bulk action, such as retrying all matching tasks."""
    return Told(
        says,
        response_schemas.ACTION_STARTED,
        status=202,
        also=(200,),
        body=task_filters.ACTIONS[kind],
        problems=("upgrade_pending", "operation_conflict", "operations_full"),
    )


TASK_ROUTES: tuple[Route, ...] = (
    Route(
        *("submit", "POST", "/tasks", tasks.submit),
        Told(
            "Submit a task.",
            response_schemas.SUBMITTED_TASK,
            status=201,
            also=(200,),
            body=SUBMISSION,
            problems=_SUBMITTING,
        ),
        roles=(Role.SUBMIT,),
    ),
    Route(
        *("submit_batch", "POST", "/tasks/batch", tasks.submit_batch),
        Told(
            "Submit up to 1,000 tasks; either all are accepted or none.",
            response_schemas.TASK_IDS,
            status=201,
            body=BATCH,
            problems=_SUBMITTING,
            takes_lines=True,
        ),
        roles=(Role.SUBMIT,),
    ),
    Route(
        *("tasks", "GET", "/tasks", searches.list_tasks),
        Told("List tasks, newest first.", response_schemas.TASK_PAGE, query=queries.LISTING),
        roles=(Role.READ,),
    ),
    Route(
        *("failures", "GET", "/tasks/failures", searches.list_failures),
        Told(
            "Group failed tasks by type and error, newest first.",
            response_schemas.FAILURES,
            query=queries.FAILURE_LISTING,
        ),
        roles=(Role.READ,),
    ),
    Route(
        *("retry_tasks", "POST", "/tasks/retry", searches.retry),
        _acting(
            OperationKind.RETRY,
            "Retry the failed tasks that match the filters. To retry cancelled or expired "
            "tasks, set `status`.",
        ),
        roles=(Role.OPERATE,),
    ),
    Route(
        *("cancel_tasks", "POST", "/tasks/cancel", searches.cancel),
        _acting(OperationKind.CANCEL, "Cancel the unfinished tasks that match the filters."),
        roles=(Role.OPERATE,),
    ),
    Route(
        *("delete_tasks", "POST", "/tasks/delete", searches.delete),
        _acting(
            OperationKind.DELETE,
            "Permanently delete the tasks that match the filters, except running tasks.",
        ),
        roles=(Role.OPERATE,),
    ),
    Route(
        *("task", "GET", "/tasks/{id}", tasks.get_task),
        Told(
            "Get a task, or wait until it ends.",
            response_schemas.TASK,
            query=queries.TASK_READING,
            problems=("task_unknown",),
        ),
        roles=(Role.READ, Role.SUBMIT),
    ),
    Route(
        *("task_events", "GET", "/tasks/{id}/events", tasks.list_events),
        Told(
            "List the events of a task, oldest first.",
            response_schemas.TIMELINE,
            query=queries.READING,
            problems=("task_unknown",),
        ),
        roles=(Role.READ,),
    ),
    Route(
        *("task_path", "GET", "/tasks/{id}/path", task_path.get_path),
        Told(
            "Get the nodes that handled a task's submission. Values that are not known are null.",
            response_schemas.TASK_PATH,
            problems=("task_unknown",),
        ),
        roles=(Role.READ,),
    ),
    Route(
        *("cancel", "DELETE", "/tasks/{id}", tasks.cancel),
        Told(
            "Cancel a task. If the task is running, its worker is told to stop it.",
            response_schemas.MOVED_TASK,
            status=202,
            problems=("task_unknown", "not_cancellable"),
        ),
        roles=(Role.OPERATE, Role.SUBMIT),
    ),
    Route(
        *("retry", "POST", "/tasks/{id}/retry", tasks.retry),
        Told(
            "Retry a failed, cancelled or expired task.",
            response_schemas.MOVED_TASK,
            status=202,
            body=request_bodies.NOTHING,
            problems=("task_unknown", "not_retryable"),
        ),
        roles=(Role.OPERATE,),
    ),
    Route(
        *("complete", "POST", "/tasks/{id}/complete", tasks.complete),
        Told(
            "Complete a task with its result.",
            response_schemas.OUTCOME,
            body=worker_bodies.COMPLETION,
            problems=_LEASED,
        ),
        roles=(Role.WORK,),
    ),
    Route(
        *("fail", "POST", "/tasks/{id}/fail", tasks.fail),
        Told(
            "Report that an attempt failed.",
            response_schemas.OUTCOME,
            body=worker_bodies.FAILURE,
            problems=_LEASED,
        ),
        roles=(Role.WORK,),
    ),
    Route(
        *("release", "POST", "/tasks/{id}/release", tasks.release),
        Told(
            "Return an unfinished task to its queue; the attempt does not count.",
            response_schemas.OUTCOME,
            body=worker_bodies.HAND_BACK,
            problems=_LEASED,
        ),
        roles=(Role.WORK,),
    ),
    Route(
        *("progress", "POST", "/tasks/{id}/progress", tasks.report),
        Told(
            "Report the progress of a running task.",
            response_schemas.OUTCOME,
            body=worker_bodies.REPORT,
            problems=(*_LEASED, "cluster_full"),
        ),
        roles=(Role.WORK,),
    ),
    Route(
        *("dead_letters", "GET", "/dlq/failed-tasks", queues.list_dead),
        Told(
            "List dead letters, oldest first.",
            response_schemas.DEAD_PAGE,
            query=queries.DEAD_LISTING,
        ),
        roles=(Role.READ,),
    ),
    Route(
        *("retry_dead_letter", "POST", "/dlq/failed-tasks/{id}/retry", queues.retry),
        Told(
            "Retry a dead letter.",
            response_schemas.MOVED_TASK,
            status=202,
            body=request_bodies.NOTHING,
            problems=("task_unknown", "not_retryable"),
        ),
        roles=(Role.OPERATE,),
    ),
    Route(
        *("delete_dead_letter", "DELETE", "/dlq/failed-tasks/{id}", queues.remove),
        Told(
            "Delete a dead letter permanently.",
            response_schemas.SUCCESS,
            problems=("task_unknown", "not_removable"),
        ),
        roles=(Role.OPERATE,),
    ),
    Route(
        *("retry_dead_letters", "POST", "/dlq/retry", queues.retry_all),
        Told(
            "Retry all dead letters, or those of one queue or type.",
            response_schemas.STARTED,
            status=202,
            body=request_bodies.DEAD_FILTER,
            problems=("operations_full",),
        ),
        roles=(Role.OPERATE,),
    ),
)
