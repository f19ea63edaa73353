"""Error messages for users who call another task queue's methods, such as Celery's `delay`.

These must not become aliases: their options and handles differ, so the error would only come later.
"""

from __future__ import annotations

from quorate.worker.context import Context

_ADVICE = {
    verb: advice
    for verbs, advice in {
        "delay send enqueue defer queue spawn": "{0}.submit(…)",
        "kiq aenqueue enqueue_job defer_async": "await {0}.asubmit(…), or {0}.submit(…)",
        "apply_async send_with_options schedule configure kicker": (
            "{0}.submit(…), or with options {0}.using(delay=60).submit(…)"
        ),
        "s si signature subtask message message_with_options": (
            "{0}.submit(…), or {0}.submission(…) for a task that is submitted later"
        ),
        "starmap chunks imap imap_unordered": "{0}.map(…), with an iterable for each parameter",
        "delay_on_commit apply_async_on_commit": (
            "{0}.submit(…) after the commit, or add {0}.submission(…) to an outbox"
        ),
        "apply call_local": "{0}(…) to run it here, or {0}.submit(…).result()",
    }.items()
    for verb in verbs.split()
}
_OF_CELERYS_TASK = {
    "request": "read `context.task_id` and `context.attempt`",
    "retry": "raise `Retry`",
    "update_state": "call `context.progress(…)`",
    "max_retries": "read `context.max_attempts`",
}


def advice_for_attribute(error: BaseException) -> str:
    """What to append if a handler has used its context like the `self` of a Celery task.

    A `__getattr__` of `Context` would make all its attributes slower.
    """
    if (
        isinstance(error, AttributeError)
        and isinstance(error.obj, Context)
        and error.name in _OF_CELERYS_TASK
    ):
        return f". The first parameter gets a Context: {_OF_CELERYS_TASK[error.name]}"
    return ""


def explain_missing(handler: object, name: str) -> object:
    """The `__getattr__` of handlers. If the verbs were descriptors, completion would offer them."""
    if name not in _ADVICE:
        return object.__getattribute__(handler, name)  # This raises the original error again.
    advice = _ADVICE[name].format(getattr(handler, "__name__", "handler"))
    # With a name of its own, the error gets no "Did you mean" from Python.
    raise AttributeError(f"a handler has no {name!r}: write {advice}", name=name)
