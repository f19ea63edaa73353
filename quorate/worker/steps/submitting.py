"""The function of a step that `context.submit` makes: it submits a task that outlives the workflow.

The id derives from the step's key, so an attempt that is repeated finds the task of the first one.
It is the idempotency key too, which the cluster remembers even if that task is gone already.
"""

from __future__ import annotations

from copy import copy
from typing import TYPE_CHECKING, Any

from quorate.client.errors import RequestRefused
from quorate.client.submissions import Submission
from quorate.worker.retry import Retry

if TYPE_CHECKING:
    from quorate.worker.steps.kinds import Single

# The first attempt had another body, such as an earlier `run_at`, or its task was deleted since.
_OF_USED_KEY = ("idempotency_conflict", "task_deleted")
# The step waits for space, as a child does. Only earlier rules refuse it for a full queue.
_OF_SPACE = ("cluster_full", "idempotency_full", "queue_full")
_WAIT_SECONDS = 2.0


def submit(step: Single, given: Submission[Any]) -> str:
    """Submit the task of *step*, unless an earlier attempt has. Returns its id."""
    from quorate.client import default_client  # noqa: PLC0415 - It loads aiohttp.

    workflow, submission = step.workflow, copy(given)
    task_id = workflow.replay.matching.id_of_child(workflow.context.task_id, step.name)
    submission.options = {"idempotency_key": task_id, **given.options, "id": task_id}
    if workflow.engine is None:
        workflow.context.on_submit(given)
        return task_id
    try:
        return default_client.blocking_client.submit_many([submission])[0].id
    except RequestRefused as refused:
        has_own_key = submission.options["idempotency_key"] == task_id
        if refused.code == "id_conflict" or (has_own_key and refused.code in _OF_USED_KEY):
            return task_id
        if refused.code in _OF_SPACE:
            raise Retry(refused.detail, after=_WAIT_SECONDS, counts=False) from None
        raise
