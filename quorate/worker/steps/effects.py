"""The error for a submission, a signal, a message, a webhook or a task's call outside a step.

Such an *effect* is right after a workflow's last step, as in a plain handler. So a replay stops
before it, and the run that has it first stops at the next step.
"""

from __future__ import annotations

from quorate.client.current_run import Effect
from quorate.worker.context import GiveUp, found_mistake

_IN_FUNCTION = "do it in a step's function, as in"
_FORMS = {
    "task": (
        'make it a child, as in context.step("NAME", handler, …), or if the workflow need not wait'
        ' for it, await context.submit("NAME", handler, …)'
    ),
    "signal": f"{_IN_FUNCTION} handle.signal(…, id=context.step_key)",
    "message": f"{_IN_FUNCTION} handler.inbox(…).send(…, id=context.step_key)",
    "webhook": 'make it a child, as in context.step("NAME", webhook, data)',
}


def mistake_of(effect: Effect, *, is_sent: bool) -> GiveUp:
    """The error for a workflow whose own code has *effect*."""
    kind, name = effect
    if kind == "call":
        return found_mistake(
            f"the workflow calls the task {name!r} outside a step, so each replay would run it"
            ' again: make it a child, as in context.step("NAME", handler, …). If it has no side'
            " effect, call its plain function, as in handler.function(…), or task.func(…) in Django"
            + ". This run has called it"
            * is_sent
        )
    sent = ". This run has sent it" if is_sent else ""
    return found_mistake(
        f"the workflow sends the {kind} {name!r} outside a step, so each replay would send it"
        f" again: {_FORMS[kind]}{sent}"
    )
