"""What generated programs call: functions with effects, and waits that write to the ledger.

It judges nothing. Its waits add no turn of the event loop, and use only the public interface.
"""

from __future__ import annotations

import asyncio
import random
from contextlib import contextmanager, suppress
from contextvars import ContextVar
from dataclasses import dataclass

from quorate import GiveUp, StepFailed
from tests.worker.steps.generated.ledger import Call, Outcome, Run, Work

_paths = ContextVar("paths", default=())  # Those that this branch and its creators have entered.


class OwnError(Exception):
    """An error of the code between steps, which a later run does not have."""


@dataclass(frozen=True, eq=False, repr=False)
class Item:
    """Its hash differs in each run, as that of a string does in each process."""

    name: str

    def __repr__(self):
        return self.name


@dataclass
class Place:
    """What a child needs to run a piece."""

    __pydantic_config__ = {"extra": "ignore"}  # noqa: RUF012 - For that of `LongerPlace`.

    label: str
    function: str
    variables: list[str]
    turn: int


@dataclass
class LongerPlace(Place):
    currency: str = "EUR"


@dataclass
class Code:
    """One version of a program."""

    names: dict
    piece: object  # The handler of children that run its pieces.
    newer_piece: object = None  # The same for submitting a `LongerPlace`.


async def list_items() -> set[Item]:
    return {Item(name) for name in "abc"}


async def group_items() -> dict[str, list[frozenset[Item]]]:
    return {"group": [frozenset(Item(name) for name in "ab")]}


def is_even(result):
    return int(result[-1]) % 2 == 0


class Probe:
    """The `run` of a generated program."""

    def __init__(self, user, context, *, piece="", turn=0, is_child=False):
        self._user = user
        self._context = context
        self._ledger = ledger = user.ledger
        self._code = self._items = None
        self._groups = {}
        self._behind = {}  # `_paths` at each wait.
        tries = len(ledger.endings), _fresh_starts(ledger, context, is_child=is_child)
        self._run = Run(context.lease_token, *tries, is_child, context.task_id, turn, piece)
        self._run.follows_cancel = ledger.is_cancelled
        ledger.runs.append(self._run)
        ledger.parents[context.task_id] = context.parent

    def _log(self, text):
        who = "child" if self._run.is_child else f"{self._run.piece} run".lstrip()
        self._ledger.lines.append(f"{who} {self._run.number}: {text}")

    @property
    def _is_live(self):
        """False while a run that was suspended or stopped leaves through its `except` blocks."""
        return self._context.cancelled.reason in (None, "cancelled")

    # The handler.

    @contextmanager
    def handling(self, version):
        self._log(f"begins with the {version} code")
        _paths.set(())
        ending = "returned"
        try:
            yield
        except BaseException as error:
            ending = _ending_of(error)
            raise
        finally:
            # The cluster takes the lease if a child that a retry has resumed cannot go on.
            is_stopped = self._run.retries and self._context.cancelled.reason == "lease lost"
            self._run.is_cut_off |= bool(is_stopped)
            self._run.ending = ending if self._is_live else None
            self._log(f"ends: {self._run.ending or self._context.cancelled.reason}")

    async def wait(self, label, step):
        with self._waiting(label):
            return self._got(label, await step)

    def result(self, label, step):
        with self._waiting(label):
            return self._got(label, step.result())

    def all(self, label, members):
        self._groups[label] = members
        return label, self._context.all(members.values())

    def first(self, label, members):
        self._groups[label] = members
        return label, self._context.first(*members.values())

    def ask_for(self, signal, number=0):
        self._user.signal(self._run.task_id, signal, number)
        return signal

    def decides(self, label, value):
        self._see(label, "decision", value)

    def commits(self, saga):
        self._run.committed.add(saga)

    def compensates(self, saga):
        if self._is_live:
            self._run.compensating.add(saga)
            self._log(f"compensates {saga}")

    def cleans(self, guard):
        if self._is_live:
            self._run.cleaning.add(guard)
            self._log(f"cleans {guard} up")

    def takes(self, patch, side):
        _paths.set((*_paths.get(), (patch, side)))
        if self._is_live:
            self._run.paths[patch] = side
            self._log(f"takes the {side} path of {patch}")

    def restart(self):
        self._run.has_restarted = self._is_live
        self._context.restart(1)

    def raise_once(self):
        if self._is_live and not any(each.has_own_error for each in self._ledger.runs):
            self._run.has_transient_error = True
            self._raise()

    def raise_until_retried(self):
        if self._is_live and not self._run.retries:
            self._raise()

    def _raise(self):
        self._run.has_own_error = True
        self._log("raises its own error")
        raise OwnError

    def shuffled(self, items):
        dice = random.Random(f"{self._user.task_id} {len(self._ledger.runs)}")
        return dice.sample(items, len(items))

    @contextmanager
    def _waiting(self, label):
        new = {label, *self._groups.get(label, ())} - self._run.awaited
        self._run.awaited |= new
        self._behind |= dict.fromkeys(new, _paths.get())
        if self._run.ending is not None:
            self._run.late |= new
        if self._is_live and label.startswith(("sleep", "signal", "silence", "message")):
            self._user.at_wait(label, self._run, self._context)
        try:
            yield
        except StepFailed as error:
            self._see(label, error.status, error.error, is_ordered=True)
            raise
        except (asyncio.CancelledError, TimeoutError):
            # A `TaskGroup` cancels its branches in the order of a set.
            for each in (label, *self._groups.get(label, ())):
                self._see(each, "abandoned")
            raise

    def _got(self, label, value):
        members = self._groups.get(label)
        if members is None:
            shown = repr(value) if label.startswith("list") else value
            self._see(label, "result", shown, is_ordered=True)
        elif isinstance(value, list):
            for member, result in zip(members, value, strict=True):
                self._got(member, result)
        else:
            for member, step in members.items():
                if step is value:
                    with suppress(StepFailed):
                        self.result(member, step)
            for member, step in members.items():
                if step is not value:
                    self._see(member, "abandoned")
        return value

    def _see(self, label, kind, value=None, *, is_ordered=False):
        run = self._run
        if self._is_live and run.ending is None:
            run.seen[label] = Outcome(kind, value, is_repeatable=not run.has_own_error)
            run.order += [label] * is_ordered
            self._log(f"sees {label}: {kind} {'' if value is None else value}")

    # Pieces.

    def child(self, name, label, function, *variables):
        code, is_newer = self._code, self._user.has_new_field
        kind, piece = (LongerPlace, code.newer_piece) if is_newer else (Place, code.piece)
        place = kind(label, function, [str(each) for each in variables], self._run.turn)
        handler = self._user.child_handler(piece, label)
        return self._context.step(name, handler, place, self._items)

    async def call(self, name, label, function, *variables):
        if self._user.plan.calls_directly:
            await self._code.names[function](self._context, self, self._items, *variables)
        else:
            await self.wait(label, self.child(name, label, function, *variables))

    def plain_call(self, name, label, function, *variables):
        if self._user.plan.calls_directly:
            self._code.names[function](self._context, self, self._items, *variables)
        else:
            self.result(label, self.child(name, label, function, *variables))

    def enter(self, code, items, function="handler", variables=()):
        """Call a function of this run's version of the program."""
        self._code, self._items = code, items
        return code.names[function](self._context, self, items, *variables)

    # Functions.

    async def work(self, label, **options) -> str:
        call = self._begin(Work(label, **options))
        if call.work.hangs:
            call.ending = "error"
            await asyncio.Event().wait()
        for request in self._perform(call):
            await asyncio.shield(asyncio.wrap_future(request))
        for _ in range(call.work.turns):
            await asyncio.sleep(0)
        if call.work.seconds:
            await asyncio.sleep(call.work.seconds)
        return self._end(call)

    def plain_work(self, label, **options) -> str:
        call = self._begin(Work(label, **options))
        for request in self._perform(call):
            request.result()
        return self._end(call)

    def send(self, label, _address, **options) -> str:
        return self.plain_work(label, **options)

    def address(self):
        return self._user.address

    def customers(self, statement):
        return "ba" if statement in self._user.reversed else "ab"

    def _begin(self, work):
        run, context = self._run, self._context
        key = context.task_id if run.is_child else context.step_key
        call = Call(
            *(run, work, key, context.attempt, frozenset(run.compensating)),
            behind=self._behind.get(work.label, ()),
            follows_cancel=self._ledger.cancelled_after == run.retries,
            known=frozenset(e.value for e in list(run.seen.values()) if e.kind == "result"),
        )
        self._ledger.calls.append(call)
        self._log(f"CALLS {work.label}, attempt {call.attempt}, key {key[-6:]}")
        return call

    def _perform(self, call):
        """Have the effect, unless the call must fail. Yields the user's requests to wait for."""
        run, work = self._run, call.work
        for request in self._user.at_point(run, self._context):
            yield request
            if run.is_cut_off:
                raise ConnectionError("cut off before the effect")
        errors = sum(each.work == work and each.ending == "error" for each in self._ledger.calls)
        is_up = errors >= work.errors and not self._user.is_down(call)
        call.has_effect = is_up and not self._user.is_declined(call)
        if call.has_effect:
            yield from self._user.at_point(run, self._context)

    def _end(self, call):
        label = call.work.label
        if call.has_effect and call.work.loses_answers and not self._run.retries:
            call.ending = "error"
            self._log(f"{label} loses its answer")
            raise ConnectionError(f"<{label}>")
        if call.has_effect and self._user.misreads(call):
            call.ending = "error"
            self._log(f"{label} raises after its effect")
            raise KeyError(f"<{label}>")
        if call.has_effect:
            call.ending, call.result = "returned", f"{label}/{self._ledger.calls.index(call)}"
            self._log(f"{label} returns")
            return call.result
        call.ending = "refusal" if self._user.is_declined(call) else "error"
        self._log(f"{label} raises: {call.ending}")
        raise (GiveUp if call.ending == "refusal" else OSError)(f"<{label}>")


def _fresh_starts(ledger, context, *, is_child):
    """A failed child that a fresh start has kept goes on with its steps, as do its descendants."""
    if context.parent is None:
        return ledger.fresh_starts
    own = [] if is_child else [each for each in ledger.runs if each.task_id == context.task_id]
    return (own or [e for e in ledger.runs if e.task_id == context.parent])[-1].fresh_starts


def is_planned(exc_info):
    """Whether a logged exception is one with which a generated branch may end."""
    return bool(exc_info) and _ending_of(exc_info[1]) in ("failed", "cancelled")


def _ending_of(error):
    if isinstance(error, asyncio.CancelledError):
        return "cancelled"
    _, unexpected = BaseExceptionGroup("", [error]).split((StepFailed, OwnError))
    return "failed" if unexpected is None else repr(error)
