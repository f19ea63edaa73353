"""What the adapter of another library may know of a run's steps, beyond the methods of `Context`.

Adapters use only this module, `step.py` and `errors.py`, so the rest can change without them.

A *guard* sees each unsaved step in its block, and may object. That is a conflict for as long as the
step is awaited. A *note*, such as `note:support 1/end`, is saved before any further step starts.
Like a patch, it has no wait, so it changes no order. A *deadline* is one sleep that races against
each wait in its block. Positions decide, so it also works in a plain handler.
"""

from __future__ import annotations

import asyncio
from collections import Counter, defaultdict
from collections.abc import Callable, Iterator
from contextlib import AbstractContextManager, contextmanager
from functools import cached_property
from typing import Any, NoReturn

from quorate.base.errors import EncryptionError
from quorate.base.values import step_values
from quorate.base.values.step_values import (
    BEGUN_PREFIX,
    NOTE_PREFIX,
    SIGNAL_PREFIX,
    signal_of,
)
from quorate.conversion import step_results
from quorate.conversion.annotations import Annotation
from quorate.conversion.encryption.annotation import Encrypted
from quorate.conversion.encryption.envelopes import decrypt
from quorate.conversion.reports import ReportTypes
from quorate.worker.context import Context, NotStarted
from quorate.worker.steps import conditions, workflow
from quorate.worker.steps.core.journal import Saved, is_explicit_step
from quorate.worker.steps.errors import SavedError
from quorate.worker.steps.kinds import Loading, Note, Single, StepsChanged
from quorate.worker.steps.matching import inputs
from quorate.worker.steps.running import functions
from quorate.worker.steps.shells.event_loop import AsyncioShell
from quorate.worker.steps.step import Step

checked_options, sleep_fields = workflow.checked_options, workflow.sleep_fields
base_of, on_nested_step = step_values.base_of, functions.on_nested_step
Objection = conditions.Objection


def prepare(
    step: Step[Any], *, is_announced: bool, awaits_thread: bool, remedy: str, is_required: bool
) -> None:
    """Set these attributes of `Single`. Call this before awaiting *step*.

    Under a guard, only the adapter checks that a replay makes a step, unless it *is_required*.
    """
    assert isinstance(step, Single), "only groups and signals are of other classes"
    step.is_announced, step.awaits_thread, step.remedy = is_announced, awaits_thread, remedy
    step.may_pause = False
    if is_required:
        step.suffix = step.workflow.suffix_for(step, is_optional=False)


def is_in_compensation() -> bool:
    """Whether the caller is the function of a step that compensates, or cleans up."""
    step = functions.running_step.get()
    return step is not None and bool(step.compensates)


@contextmanager
def watching_key(watch: Callable[[str], None]) -> Iterator[None]:
    """Call *watch* with each `step_key` that the block reads."""
    outer = functions.on_step_key.get()
    functions.on_step_key.set((*outer, watch))
    try:
        yield
    finally:
        functions.on_step_key.set(outer)


def is_in_step(context: Context) -> bool:
    """Whether the caller is the function of a step, which cannot make further steps."""
    flow = context._workflow
    return flow is not None and flow.is_in_step


def has_own_loop(context: Context) -> bool:
    """Whether the caller's event loop is not the worker's, and so ends with the run."""
    return context._engine is not None and context._engine.loop is not asyncio.get_running_loop()


def check_each_step(find_mistake: Callable[[], str | None]) -> None:
    """Fail each workflow of this process that makes a step while *find_mistake* returns a text."""
    workflow.step_checks.add(find_mistake)


def failure(context: Context) -> BaseException | None:
    """The error with which the steps have ended the run. The handler saw `CancelledError`."""
    return None if context._workflow is None else context._workflow.replay.failure


def has_shown_cancel(context: Context) -> bool:
    """Whether the handler's waits were cancelled. `context.cancelled` is cleared at that time."""
    return context._workflow is not None and context._workflow.replay.phases.has_shown_cancel


def encrypts_untyped(context: Context) -> bool:
    """Whether the run has had an encrypted value, and so encrypts what its steps save."""
    replay = None if context._workflow is None else context._workflow.replay
    return replay is not None and replay.secrets.has_values and replay.rules.encrypts_untyped


def encrypted(hint: Any) -> Any:
    """`Encrypted[hint]`, for a type that is known only at run time."""
    alias: Any = Encrypted
    return alias[hint]


def encrypt_output(context: Context) -> None:
    """Encrypt the task's output from now on."""
    declared = context._reports.annotations
    if "output" not in context._reports.encrypted:
        hint: Any = declared["output"].declared if "output" in declared else Any
        output = Annotation(
            encrypted(hint), owner=f"the output of {context.type!r}", is_lenient=True
        )
        context._reports = ReportTypes({**declared, "output": output})


def steps_of(context: Context) -> Steps:
    """The steps of a run. Call this only if the run is about to make one."""
    flow = context._open_workflow()
    with flow.lock:
        flow.of_adapters = flow.of_adapters or Steps(flow)
        return flow.of_adapters


class Steps:
    """An adapter's view of a run's steps, by their full names. Await `load` before reading."""

    def __init__(self, flow: workflow.Workflow) -> None:
        self._workflow, self._replay, self._engine = flow, flow.replay, flow.engine
        self._uses: Counter[str] = Counter()
        self.scoped = flow.scoped
        self.saved = flow.replay.saved
        self.is_durable = flow.engine is not None  # Otherwise a test has made the `Context`.
        self.orders_branches = type(flow.shell) is AsyncioShell  # In the same order in each replay.

    @property
    def restarts(self) -> int:
        """How often the workflow has restarted."""
        return self._replay.journal.restarts

    def count_use(self, name: str) -> int:
        """Number the uses of *name* in the caller's scope from 1, as for the names of steps."""
        key = self.scoped(name)
        self._uses[key] += 1
        return self._uses[key]

    def warn(self, text: str) -> None:
        """Give the task a warning, once."""
        if self._engine is not None:
            self._engine.warn(text)

    # What earlier runs have saved.

    async def load(self) -> None:
        """Wait until the worker has read all saved steps."""
        if self._replay.phases.steps == "loading":
            await Loading(self._workflow, "")

    def in_scope(self, scope: str) -> list[str]:
        """The steps in *scope*, or with that name before their `#`, in the order of adding."""
        return self._by_scope.get(scope, [])

    def unreached(self, scope: str) -> list[str]:
        """The saved steps in *scope* that this run has not reached."""
        return [name for name in self.in_scope(scope) if not self.is_reached(name)]

    def is_reached(self, name: str) -> bool:
        """Whether this run has reached the step."""
        return name in self._replay.matching.made_steps

    def uncertain(self, scope: str) -> list[str]:
        """The steps in *scope* that a retry has discarded, and that may have had an effect."""
        return [name.removeprefix(BEGUN_PREFIX) for name in self.in_scope(BEGUN_PREFIX + scope)]

    def is_named_by_inputs(self, base: str) -> bool:
        """Whether the steps named *base* have a digest of their inputs after the `#`."""
        is_numbered = any(name.rpartition("#")[2].isdecimal() for name in self.in_scope(base))
        return self._replay.matching.mode == "inputs" and not is_numbered

    def digest(self, value: object) -> str:
        """What a replay would compare if *value* were the input of a step."""
        return inputs.digest(self._workflow.context.task_id, (None, (value,), {}))

    def later_steps(self) -> list[str]:
        """The saved steps, except compensations, that follow this point of the replay."""
        with self._workflow.lock:
            if self._replay.phases.steps != "replaying":
                return []
            later = self._replay.journal.after(self._replay.shown_position)
            names = filter(is_explicit_step, later)
            return [name for name in names if not self.saved[name].compensates]

    def has_waited_for_signal(self) -> bool:
        """Whether an earlier run was suspended after this place, and a signal is unread."""
        replay, seen = self._replay, self._replay.journal.seen
        with self._workflow.lock:
            signals = [signal_of(name) for name in self.saved if name.startswith(SIGNAL_PREFIX)]
        is_unread = any(number > replay.read.get(name, 0) for name, number in signals)
        return is_unread and seen is not None and replay.shown_position <= seen

    def has_timeout(self, signal: str) -> bool:
        """Whether an earlier run has waited for *signal* with a timeout."""
        return bool(self.in_scope(conditions.TIMEOUT_PREFIX + signal))

    @property
    def was_retried(self) -> bool:
        """Whether a retry has discarded any step that had begun."""
        return bool(self._replay.journal.discarded) or BEGUN_PREFIX in self._by_scope

    def was_discarded(self, name: str) -> bool:
        """Whether a retry has discarded this step, after it had begun."""
        return name in self._replay.journal.discarded or BEGUN_PREFIX + name in self.saved

    def read(self, name: str) -> Any:
        """The decrypted result of a completed step, without marking it as reached."""
        try:
            step_results.check_present(result := self.saved[name].result())
            return step_results.without_types(self._replay.secrets.run(decrypt, result))
        except step_results.Lost as lost:
            return self._workflow.placeholder(name, lost)
        except EncryptionError as error:
            self._workflow.reject(NotStarted(f"step {name!r}: {error}"))

    def replay_saved(self, name: str) -> Step[Any]:
        """Replay a saved child, or a function that has ended, without having its code."""
        self._workflow._number(base_of(name))  # Use up its number, as the code would have.
        step = Single(self._workflow, name, self.saved[name].kind)
        step.call, step.inputs = (None, (), {}), self.saved[name].inputs
        step.is_of_agent = True
        with self._workflow.lock:
            self._replay.matching.made_steps[name] = step
            self._replay.matching.reach(step)
        return step

    @cached_property
    def _by_scope(self) -> dict[str, list[str]]:
        by_scope = defaultdict(list)
        with self._workflow.lock:
            for name in sorted(self.saved, key=lambda step: self.saved[step].added):
                if name.startswith(BEGUN_PREFIX):
                    by_scope[BEGUN_PREFIX].append(name)
                scope = base_of(name)
                while scope:
                    by_scope[scope].append(name)
                    scope = scope.rpartition("/")[0]
        return by_scope

    # Notes: saved values that no run has to reach, so code that ignores them still replays.

    def saved_note(self, name: str) -> Saved | None:
        """The note of this *name*, if it is saved."""
        return self.saved.get(NOTE_PREFIX + name)

    def note(self, name: str, value: Any) -> None:
        """Save *value* before any further step starts, unless the note exists."""
        self._save(name, {"result": value})

    def note_failure(self, name: str, error: Exception, text: str) -> None:
        """Save a failure as a note. A retry discards it, unless the handler has reacted to it."""
        self._save(name, {"error": text, "exception": {"type": type(error).__name__}})
        with self._workflow.lock:
            self._replay.show_failure(error if isinstance(error, SavedError) else SavedError())

    def retries_of(self, note: str) -> int:
        """How often a retry has discarded this note of a failure."""
        return int(self._replay.journal.discarded.get(NOTE_PREFIX + note, 0))

    def _save(self, name: str, fields: dict[str, Any]) -> None:
        replay = self._replay
        with self._workflow.lock:
            if self._engine is None or self.saved_note(name) or replay.phases.lease == "ended":
                return
            if replay.failure is None and not replay.matching.conflict():
                replay.backlog.add(Note(NOTE_PREFIX + name), fields)
                replay.patches.unsaved = NOTE_PREFIX + name  # No step starts until it is saved.
                self._engine.on_patch()

    # Conditions.

    def stop(self, name: str, how: str) -> NoReturn:
        """End the run with `steps_changed`, because of the step *name*."""
        with self._workflow.lock:
            cause = self._replay.matching.mix_up() or self._replay.patches.conflict()
        self._workflow.reject(cause or StepsChanged(name, how))

    def guard(self, check: Callable[[str], Objection | None]) -> AbstractContextManager[None]:
        """Call *check* with the name of each unsaved step that the block awaits."""
        return conditions.applied(self._workflow, check)

    @contextmanager
    def deadline(
        self, seconds: float | None, error: Callable[[], Exception], *, retries: int = 0
    ) -> Iterator[Callable[[], float | None]]:
        """Limit the block's waits by one sleep, which begins anew if *retries* changes.

        When it ends, they cancel their steps, and raise *error*. A saved sleep holds whatever
        *seconds* is. This yields a function for its end as a Unix time, once that is known.
        """
        scope = conditions.TIMEOUT_PREFIX + self.scoped("limit")
        deadline = conditions.Deadline(
            self._workflow, f"{scope}/{retries + 1}", self.in_scope(scope), error
        )
        if self._engine is None or (seconds is None and deadline.sleep.name not in self.saved):
            yield lambda: None
            return
        with deadline.running(seconds or 0), conditions.applied(self._workflow, deadline):
            yield deadline.end
