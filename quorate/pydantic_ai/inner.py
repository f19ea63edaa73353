"""Watches an agent that runs inside the function of a step, and so has no steps of its own."""

from __future__ import annotations

import logging
from collections.abc import Iterator
from contextlib import contextmanager
from contextvars import ContextVar
from functools import cache

from pydantic_ai import UsageLimitExceeded, UserError

from quorate.client.declarations import units_by_name
from quorate.runtime import once
from quorate.worker.context import Context
from quorate.worker.steps import adapters
from quorate.worker.steps.step import StepOptions

_ADVICE = (
    "Run the agent outside the step. If a tool runs it, pass that tool as Tool(…, durable=False)"
)
_REPEATS = (
    "An agent has reached its limit inside a step, so a retry repeats the calls that it has made:"
    " check their effects first. For new tasks, run it outside the step, or in a"
    " Tool(…, durable=False). "
)

_logged: set[str] = set()
log = logging.getLogger(__name__)

step_name: ContextVar[str] = ContextVar("quorate.outer_step", default="")
_called: ContextVar[list[str] | None] = ContextVar("quorate.inner_calls", default=None)


@contextmanager
def running(agent: str) -> Iterator[None]:
    """Wrap an agent run. If it fails after a tool call, warn."""
    if (context := Context.current()) is None or not adapters.is_in_step(context):
        yield
        return
    outer = _called.get()
    called: list[str] = []
    _called.set(called)
    try:
        yield
    except Exception as error:
        if called:
            amend_advice(error)
            adapters.steps_of(context).warn(
                f"the agent {agent!r} has failed inside a step after it had called {called[0]!r},"
                f" so a retry calls its tools again. {_ADVICE}"
            )
        if isinstance(error, UserError) and "DeferredToolRequests" in str(error):
            # Pydantic AI raises this very exception, whatever a wrapper raises instead.
            step = repr(step_name.get()) if step_name.get() else "that step"
            error.message = (
                f"the agent {agent!r} cannot wait for an approval or another deferred call inside"
                f" a step. {_ADVICE}. Then use `quorate resume ID --from STEP --new-keys` with"
                f" {step}. That repeats the agent's calls and all later steps with new keys: check"
                " their effects first"
            )
            error.args = (error.message,)
        raise
    finally:
        _called.set(outer)


def warn_of_limits(agent: str, called: str, options: StepOptions) -> None:
    """Warn that the limits in *options* are ignored, because the call is not a step.

    Only a step takes units of a limit, and a running function cannot be suspended to wait for them.
    """
    if (context := Context.current()) is None:
        return
    for name in units_by_name(options.get("limits") or ()):
        text = f"the agent {agent!r} has called {called} without the limit {name}, because"
        if context.items:
            _log_once(f"{text} a batch handler has no steps. Run the agent in a @task handler")
        elif adapters.is_in_step(context):
            adapters.steps_of(context).warn(f"{text} the agent runs inside a step. {_ADVICE}")
        else:
            adapters.steps_of(context).warn(
                f"{text} that tool is no step. Give the limit to the tool's own steps or task"
            )


def _log_once(text: str) -> None:
    if once.mark(_logged, text):
        log.warning("%s", text)


def amend_advice(error: Exception) -> None:
    """Pydantic AI advises a higher limit. Add what a retry of the step would then do."""
    if isinstance(error, UsageLimitExceeded) and _REPEATS not in error.message:
        error.message = _REPEATS + error.message
        error.args = (error.message,)


@contextmanager
def calling(tool: str) -> Iterator[None]:
    """Warn if this call reads a `step_key` that another call of the same attempt has read."""
    if (called := _called.get()) is None or (context := Context.current()) is None:
        yield
        return
    steps = adapters.steps_of(context)

    @cache
    def on_key(key: str) -> None:
        if steps.count_use(f"key {key} {context.attempt}") > 1:
            steps.warn(
                f"a call of {tool!r} has got the same step_key as another call, because their"
                f" agent runs inside a step. A service would take it for a repetition. {_ADVICE}"
            )

    called.append(tool)
    with adapters.watching_key(on_key):
        yield
