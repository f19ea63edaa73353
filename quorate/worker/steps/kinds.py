"""The kinds of steps: when each has ended according to the journal, and with what.

Only positions in the journal decide, never the time at which a worker learns of them, so each
replay decides the same. This module does no I/O.
"""

from __future__ import annotations

import itertools
import shlex
from abc import abstractmethod
from collections.abc import Callable, Generator, Iterator, Sequence, Set
from operator import itemgetter
from types import MappingProxyType
from typing import TYPE_CHECKING, Any

from quorate.base.values.frozen_texts import REJECTED
from quorate.base.values.step_values import CLEANUP, REJECTION_PREFIX, SIGNAL_PREFIX, signal_step
from quorate.conversion.annotations import Misfit
from quorate.conversion.results import ANYTHING, ResultType
from quorate.conversion.step_results import Lost
from quorate.worker.context import NotStarted
from quorate.worker.session.actions import Object
from quorate.worker.steps.core.journal import SUFFIX_SEPARATOR, Saved
from quorate.worker.steps.errors import InvalidSignal, SignalTimeout, StepFailed
from quorate.worker.steps.step import Step

if TYPE_CHECKING:
    from quorate.worker.steps.core.replay import Replay
    from quorate.worker.steps.running.arguments import Copies
    from quorate.worker.steps.workflow import Workflow

Claims = dict[str, int]  # How many signals of each name the earlier parts of one wait would read.
Until = list[list[str]]  # Step names. The task wakes when all steps of any one list have ended.
Call = tuple[Any, tuple[Any, ...], dict[str, Any]]  # A function or a child, and its arguments.
OBJECT = "self#object"  # In `Single.given`, the name of a method's object begins with this.

next_rank = itertools.count().__next__
_NAMED_MEMBERS = 3  # How many members a group's name lists. Saved names of timers depend on it.


class StepsChanged(NotStarted):
    """A saved step does not match this version of the handler."""

    def __init__(self, name: str, how: str) -> None:
        super().__init__(f"steps_changed: step {name!r} {how}")


def command_to_give(name: str) -> str:
    """The command that gives the step *name* its result."""
    return f"`quorate resume ID --result {shlex.quote(name)} JSON`"


class Wait:
    """One branch's wait for a step."""

    is_started = False
    is_remote = False  # Whether it includes a step that the cluster ends.
    is_cancelled = False  # Whether the task's cancellation has hit it.
    is_harmless = False  # Whether the handler says that it undoes nothing, despite a failure.
    is_held = False  # Whether it waits for an abandoned generator to be closed.
    must_finish = False  # Whether the handler has returned, and its functions must still run.
    # False if its steps may be the handler's reaction to a failure. They may then be a
    # compensation, so a retry keeps that failure. See `AddSteps.continues`.
    continues = True

    def __init__(self, step: Part) -> None:
        self.step = step
        # Sorts waits that end together. `as_completed` starts its branches in a random order.
        self.rank = step.name, next_rank()


class Part(Step[Any]):
    """A step as a part of a wait. `unended` and `until` rely on the latest `find_end`."""

    # Defaults of the class, so that a replay need not set them for each step.
    position: int | None = None  # Where in the journal it has ended. 0 is before all saved steps.
    is_settled = False  # Whether `value` or `error` is final.
    has_lost = False  # Whether another step has won a race against it.
    compensates: str | None = None  # What it reacts to, if it is part of a compensation or cleanup.
    is_alert = False  # Whether it reacts to an exception inside `compensating(False)`.
    is_protected = False  # Whether no cancel may cut it, as the work of a compensation.
    value: Any = None
    error: Exception | None = None

    def result(self) -> Any:
        """Block until the step has ended."""
        return self.workflow.shell.block(self)

    def __await__(self) -> Generator[Any, None, Any]:
        return self.workflow.wait(self)

    @property
    def undoes(self) -> bool:
        """Whether it is part of a compensation, and not only of a cleanup."""
        return self.compensates not in (None, CLEANUP)

    @abstractmethod
    def find_end(self, replay: Replay, claims: Claims, /) -> int | None:
        """Update and return `position`, which is None if the step has not ended.

        Signals are only reserved in *claims*. `settle` consumes them.
        """

    @abstractmethod
    def settle(self, replay: Replay) -> None:
        """Take the outcome of a step that has ended, and is not settled."""

    def unended(self) -> Iterator[Single | Signal]:
        """The steps that this unended one waits for."""
        return self.singles()

    def singles(self) -> Iterator[Single]:
        """All steps of this one that the journal may have."""
        yield from ()

    @abstractmethod
    def until(self) -> Until:
        """What must end before this unended step needs the handler again."""

    def lose(self, replay: Replay) -> None:
        """Cancel the step, because another one has ended first."""
        self.drop()
        for single in self.singles():
            single.lose(replay)

    def mark(self, compensates: str) -> None:
        """Make a step that was prepared earlier a part of the compensation that waits for it."""

    def has_outlasted_cancel(self, replay: Replay) -> bool:
        """Whether it has ended well, and no sleep or signal in it came after the cancel."""
        return self.position is not None and replay.may_show(self.position)

    def final_name(self) -> str:
        """The name, now that `Matching` has renamed the steps that match by their inputs."""
        return self.name

    def drop(self) -> None:
        """End the step as cancelled without saving that, which each replay does again."""
        if not self.is_settled:
            self.is_settled, self.position = True, 0
            self.error = StepFailed(self.name, "cancelled")


class Single(Part):
    """A function, a sleep, a child or a dependency: one step of the journal."""

    call: Call  # Of a function or a child.
    request: Object  # What `add_steps` needs for a sleep or a child.
    request_bytes = 0
    is_started = False  # Whether this run has started it.
    is_racing = False
    is_needless = False  # Whether this run has cancelled it.
    is_awaited = False  # Set only where `Matching` needs to know.
    has_emitted = False
    is_announced = False  # Whether each attempt is saved before it begins, whatever its options.
    is_of_agent = False  # Whether an adapter compares it with the saved steps.
    may_pause = True  # An agent decides by itself what follows a failure of its steps.
    follows_agent = False  # Its inputs may then have the ids and times of that run's messages.
    remedy = ""  # An adapter's advice for the error about a changed order. Empty for the default.
    awaits_thread = False  # Whether its async function only waits for a plain one.
    inputs: str | None = None
    suffix = ""  # Is saved after `inputs`: see `record.py`.
    given: Call | None = None  # Of a function: the values that `inputs` covers, without its code.
    copies: Copies | None = None  # Those of its values, until it has ended.
    wrap: Callable[[Any], Any] | None = None  # A crash test puts it around the function.
    key_id: str | None = None  # Of the key for its digests, if its inputs may be secret.
    options: Object = MappingProxyType({})  # Those of a function, from `using`.

    def __init__(
        self, workflow: Workflow, name: str, kind: str, returns: ResultType = ANYTHING
    ) -> None:
        self.workflow = workflow
        self.name = name
        self.kind = kind
        self.returns = returns

    @property
    def sent_inputs(self) -> str | None:
        """`inputs` and `suffix`, as they are saved."""
        return f"{self.inputs or ''}{SUFFIX_SEPARATOR}{self.suffix}" if self.suffix else self.inputs

    def resource_ids(self) -> Set[int]:
        """The ids of the open resources, which are neither copied nor compared."""
        resources = self.workflow.context.resources
        return set(map(id, list(resources.values()))) if resources else frozenset()

    def find_end(self, replay: Replay, _claims: Claims, /) -> int | None:
        saved = replay.saved.get(self.name)
        if saved is not None:
            if saved.kind != self.kind and not self._was_rejected(saved):
                raise StepsChanged(self.name, f"is a {self.kind}, but was saved as a {saved.kind}")
            self.position = saved.position
        return self.position

    def mark(self, compensates: str) -> None:
        saved = self.workflow.replay.saved.get(self.name)
        # A step keeps the role with which it has started, in this run or in an earlier one.
        may_mark = not self.is_started if saved is None else saved.compensates
        if may_mark and self.compensates in (None, CLEANUP):
            self.compensates = compensates
            self.is_protected |= self.kind != "sleep" or self.workflow.shields(self)

    def has_outlasted_cancel(self, replay: Replay) -> bool:
        if self.kind == "sleep" or not self.position:
            return super().has_outlasted_cancel(replay)
        return replay.saved[self.name].status == "completed"

    def _was_rejected(self, saved: Saved) -> bool:
        """Whether the cluster refused this step, which was then saved as a bare failure."""
        error = saved.failure(self.name).error if saved.status == "failed" else None
        return REJECTED.matches(error)

    def settle(self, replay: Replay) -> None:
        saved = replay.saved[self.name]
        if self.copies is not None:
            self.copies.release()
        if saved.unreadable is not None:
            self.error = ValueError(f"step {self.name!r} has completed, but {saved.unreadable}")
        elif saved.status == "completed":
            try:
                self.value = replay.result_of(self.name, self.returns)
            except Lost as lost:
                self.value = self.workflow.placeholder(self.name, lost)
            except Misfit as error:
                how = f"has a saved result that {error}"
                if saved.is_given:
                    how += f". Give it another one: {command_to_give(self.name)}"
                raise StepsChanged(self.name, how) from None
        else:
            self.error = saved.failure(self.name)
            replay.show_failure(self.error)
        self.is_settled = True

    def singles(self) -> Iterator[Single]:
        yield self

    def until(self) -> Until:
        return [[self.name]]

    def lose(self, replay: Replay) -> None:
        replay.cancel(self)


class Note(Single):
    """A step that the worker makes by itself, such as the answer of a patch."""

    def __init__(self, name: str, kind: str = "function") -> None:
        self.name, self.kind, self.returns = name, kind, ANYTHING


class Signal(Part):
    """A wait for a signal. Once it has started, its name is that of the signal that it reads.

    For a signal that does not fit, it saves a failed step. Once a retry has discarded that step,
    the signal is skipped, unless it fits by then.
    """

    _skipped = 0  # How many signals the latest `find_end` has skipped.

    def __init__(
        self, workflow: Workflow, signal: str, returns: ResultType, timeout: Single | None
    ) -> None:
        self.workflow = workflow
        self.name = f"signal:{signal}"
        self.signal = signal
        self._returns = returns
        self._timeout = timeout
        self._is_late = False

    def find_end(self, replay: Replay, claims: Claims) -> int | None:
        if self.is_settled:
            return self.position
        claimed = claims.get(self.signal, 0) + 1
        number = replay.read.get(self.signal, 0) + claimed
        self.name = signal_step(self.signal, number)
        self._skipped = 0
        while replay.journal.discarded and self._is_skipped(replay):
            self._skipped += 1
            self.name = signal_step(self.signal, number + self._skipped)
        saved = replay.saved.get(self.name)
        arrived = None if saved is None else saved.position
        expired = None if self._timeout is None else self._timeout.find_end(replay, claims)
        self._is_late = expired is not None and (arrived is None or expired < arrived)
        if not self._is_late:
            claims[self.signal] = claimed + self._skipped
        self.position = expired if self._is_late else arrived
        return self.position

    def settle(self, replay: Replay) -> None:
        if self._is_late:
            self.is_settled = True
            assert self._timeout is not None, "only a timeout makes a signal late"
            message = f"no signal {self.signal!r} arrived before step {self._timeout.name!r} ended"
            self.error = SignalTimeout(message)
            replay.record.failures += 1
            self.error.advise_after_reaction(self._timeout.name)
            return
        self._read(replay)  # First, because a signal that cannot be decrypted stays unread.
        self.is_settled = True
        replay.read[self.signal] = replay.read.get(self.signal, 0) + 1 + self._skipped
        if self._timeout is not None:
            replay.cancel(self._timeout)

    def mark(self, compensates: str) -> None:
        if self.workflow.shields(self):
            self.compensates, self.is_protected = compensates, True
            for timeout in self.singles():
                timeout.mark(compensates)

    @property
    def _rejection(self) -> str:
        """The name of the failed step that is saved if the signal does not fit."""
        return REJECTION_PREFIX + self.name.removeprefix(SIGNAL_PREFIX)

    def _read(self, replay: Replay) -> None:
        # A saved rejection holds even if the data fit now, because the handler has reacted to it.
        if (rejected := replay.saved.get(self._rejection)) is not None:
            self.error = InvalidSignal(rejected.failure(self._rejection).error or "")
            replay.show_failure(self.error)
            return
        try:
            self.value = replay.result_of(self.name, self._returns)
        except Misfit as error:
            text = f"the data of the signal {self.signal!r} {error}"
            self.error = InvalidSignal(replay.secrets.scrub(text))
            replay.reject(Note(self._rejection), self.error)

    def _is_skipped(self, replay: Replay) -> bool:
        if self._rejection not in replay.journal.discarded or self._rejection in replay.saved:
            return False
        try:
            self._returns.read(replay.saved[self.name].result())
        except Misfit:
            return True
        return False

    def unended(self) -> Iterator[Single | Signal]:
        yield self
        yield from self.singles()

    def singles(self) -> Iterator[Single]:
        if self._timeout is not None:
            yield self._timeout

    def until(self) -> Until:
        return [[step.name] for step in self.unended()]


class Patch(Part):
    """The answer of `context.patched`. It waits only for the journal, and so keeps the order."""

    def __init__(self, workflow: Workflow, name: str) -> None:
        self.workflow = workflow
        self.name = name

    def find_end(self, _replay: Replay, _claims: Claims, /) -> int | None:
        self.position = 0
        return 0

    def settle(self, replay: Replay) -> None:
        self.value = replay.patches.answer(replay, Note(self.name))
        self.is_settled, self.position = True, 0

    def until(self) -> Until:
        return [[]]


class Loading(Patch):
    """A wait for the journal alone."""

    def settle(self, _replay: Replay) -> None:
        self.is_settled = True


class Group(Part):
    """A step that consists of others. Saved names of timers include the name of its class."""

    def __init__(self, workflow: Workflow, members: Sequence[Part]) -> None:
        self.workflow = workflow
        self._members = members
        self.final_name()  # This sets `name`.
        self._open = list(dict.fromkeys(members))  # The members that `find_end` must still check.
        self.is_protected = self._is_protected()

    def final_name(self) -> str:
        names = [member.final_name() for member in self._members[:_NAMED_MEMBERS]]
        if len(self._members) > _NAMED_MEMBERS:
            names.append("…")
        self.name = f"{type(self).__name__.lower()}({', '.join(names)})"
        return self.name

    @abstractmethod
    def _is_protected(self) -> bool:
        """Whether the members make this the work of a compensation."""

    @property
    def undoes(self) -> bool:
        return any(member.undoes for member in self._members)

    def mark(self, compensates: str) -> None:
        for member in self._members:
            member.mark(compensates)
        self.is_protected = self._is_protected()

    def unended(self) -> Iterator[Single | Signal]:
        for member in self._open:
            if member.position is None:
                yield from member.unended()

    def singles(self) -> Iterator[Single]:
        for member in self._members:
            yield from member.singles()


class All(Group):
    """Ends when all its members have ended."""

    container: Callable[[Any], Sequence[Any]]  # `list` or `tuple`, for the results.
    _latest = 0  # The last position of the members that have left `_open`.

    def _is_protected(self) -> bool:
        return bool(self._members) and all(member.is_protected for member in self._members)

    def find_end(self, replay: Replay, claims: Claims) -> int | None:
        if self.is_settled:
            return self.position
        still_open, positions = [], []
        for member in self._open:
            position = member.find_end(replay, claims)
            # Only the end of a `Single` is final. Signals must claim theirs again in each call.
            if position is not None and type(member) is Single:
                self._latest = max(self._latest, position)
                continue
            still_open.append(member)
            if position is not None:
                positions.append(position)
        self._open = still_open
        has_ended = len(positions) == len(still_open)
        self.position = max([self._latest, *positions]) if has_ended else None
        return self.position

    def has_outlasted_cancel(self, replay: Replay) -> bool:
        return all(member.has_outlasted_cancel(replay) for member in self._members)

    def settle(self, replay: Replay) -> None:
        for member in self._members:
            if not member.is_settled:
                member.settle(replay)
        self.value = self.container(member.value for member in self._members)
        self.error = next((part.error for part in self._members if part.error is not None), None)
        self.is_settled = True

    def until(self) -> Until:
        needs = [member.until() for member in self._open if member.position is None]
        together = [name for lists in needs if len(lists) == 1 for name in lists[0]]
        # The end of each race wakes the task, which must cancel the losers.
        races = [names for lists in needs if len(lists) > 1 for names in lists]
        return [together, *races] if together else races


class First(Group):
    """Ends with the member that ends first, and cancels the others."""

    def _is_protected(self) -> bool:
        has_work = any(member.is_protected for member in self._members)
        return has_work and all(member.compensates for member in self.singles())

    def find_end(self, replay: Replay, claims: Claims) -> int | None:
        if self.is_settled:
            return self.position
        ends = []
        for member in self._open:
            member_claims = dict(claims)  # A copy, because only the winner reads its signals.
            if (position := member.find_end(replay, member_claims)) is not None:
                ends.append((position, member, member_claims))
        shown = [end for end in ends if replay.may_have(end[1], end[0])]
        self.position = min((position for position, _, _ in shown or ends), default=None)
        if not shown or self.position is None:
            return self.position
        _, winner, winner_claims = min(shown, key=itemgetter(0))
        claims.update(winner_claims)
        if len(self._open) > 1 and replay.may_decide(self.position):
            runners, self._open = self._open, [winner]
            for member in runners:
                if member is not winner:
                    member.has_lost = True
                    member.lose(replay)
        return self.position

    def has_outlasted_cancel(self, replay: Replay) -> bool:
        winners = (member for member in self._open if member.position == self.position)
        return self.position is not None and any(
            one.has_outlasted_cancel(replay) for one in winners
        )

    def settle(self, replay: Replay) -> None:
        (self.value,) = self._open  # `find_end` has left only the winner.
        if not self.value.is_settled:
            self.value.settle(replay)
        self.is_settled = True

    def until(self) -> Until:
        return [names for member in self._open for names in member.until()]
