"""Matches the steps that a run makes with the saved ones, and finds *conflicts* between them.

It does no I/O. Until the run has made all saved steps, a conflict may go away. So a conflict
only keeps new steps from starting, and ends the run if nothing else can.
"""

from __future__ import annotations

import hashlib
import re
import shlex
from collections import defaultdict
from collections.abc import Callable, Mapping
from copy import copy
from functools import cached_property
from itertools import chain

from quorate.base.values.step_values import (
    AFTER_EXCEPTION,
    BEGUN_PREFIX,
    CLEANUP,
    RETRIES_FROM,
    base_of,
)
from quorate.conversion.encryption.keys import Key, key_of
from quorate.worker.context import GiveUp, found_mistake
from quorate.worker.handler import Handler
from quorate.worker.session.actions import Object
from quorate.worker.steps.core.journal import (
    Journal,
    is_explicit_step,
    is_handler_step,
)
from quorate.worker.steps.core.phases import Phases
from quorate.worker.steps.kinds import Call, Note, Single, StepsChanged
from quorate.worker.steps.matching import given, inputs
from quorate.worker.steps.matching.inputs import keyed
from quorate.worker.steps.matching.record import Record
from quorate.worker.steps.patches import PatchAnswers
from quorate.worker.steps.versions import Rules

_OF_MIX_UP = (
    'Loop over sorted(…), or pass the item as an argument with the option match_steps="inputs".'
    " Only that option helps a workflow that has begun. If the inputs do not say which item it is,"
    ' give the task match_steps="number"'
)
_OF_CHANGED = (
    "Take what differs between runs, such as the rows of a query or a fresh id, from a step. Make a"
    " client a @resource, and put a change of the code behind context.patched. Only if each saved"
    ' result is right for any inputs, give the task match_steps="number": in a loop whose items'
    " have changed, that would skip some"
)
_ADVISED_MAX = 10  # The steps that the advice to accept inputs names.
_DIGITS = re.compile(r"\d+")
_OF_OTHER_INPUTS = (
    "That is harmless if new code has changed its arguments or their fields. If it is in a loop,"
    " make sure that the order is the same in each run"
)
_OF_ALERT = (
    "A retry keeps a completed step in compensating(False), so it does not run again if another"
    " item fails. In a loop, give each item a step name of its own"
)


class Matching:
    """Pairs each step that one run makes with its saved step, by name or by inputs."""

    _has_loaded = False
    _has_differences = False
    lacks_key = False  # Whether the run cannot tell which saved step is which.
    changed: StepsChanged | None = None  # For the first step with other inputs than it had.

    def __init__(
        self,
        journal: Journal,
        lease: Object,
        rules: Rules,
        phases: Phases,
        warn: Callable[[str], None],
    ) -> None:
        self.made_steps: dict[str, Single] = {}
        self.objections: list[Callable[[], tuple[str, str] | None]] = []  # See `conditions.py`.
        self.patches = PatchAnswers(journal, self.made_steps, lease)
        # "inputs", "number", or None for the default: by number, but checked against the inputs.
        self.mode: str | None = lease.get("match_steps") if rules.compares_inputs else "number"
        # From former names to today's, or to None for a step that is gone.
        self.renamed: Mapping[str, str | None] = lease.get("renamed_steps") or {}
        self.record = Record(journal, self.made_steps, phases)
        self.accepted: dict[str, str] = {}  # The digests to save for steps that a person accepted.
        self._changed_steps: list[Single] = []
        self._journal = journal
        self._follows_record = rules.follows_record
        self._checks_inputs = rules.follows_record and self.mode != "number"
        self._has_completed = lease.get("status") == "completed"  # Only in an export.
        self._saved = journal.steps
        self._salt = lease["id"]
        self._warn = warn
        self._early: list[Single] = []  # Made before the journal was complete.
        self._unreached: dict[str, None] = {}  # Compensations of earlier runs.
        self._former: dict[str, str] = {}  # From digests with added fields to the saved ones.
        self._keys: list[Key] = []  # Those of the saved digests.
        self._forms: dict[str, str] = {}  # Equal calls must keep one form of their digest.
        # The unsaved steps (False), and the saved ones whose inputs differ (True).
        self._mismatches: list[tuple[Single, bool]] = []
        self._unexplained: set[str] = set()  # Steps whose inputs no added field has explained.
        self._uses: dict[tuple[str, str], int] = defaultdict(int)  # By name and exact digest.

    def load(self) -> None:
        """Note that the journal has all steps of earlier runs. It may raise `EncryptionError`."""
        self.lacks_key = True  # It stays so if anything below raises.
        self._keys = [key_of(key_id) for key_id in self._journal.key_ids]
        self._has_loaded = True
        if self._journal.has_compensations:
            self._unreached = self._compensations()
        if self._journal.has_patches:
            self.patches.load()
        if self._journal.is_by_inputs:  # Matching by number would run its steps again.
            self.mode = "inputs"
        removed = {former for former, new in self.renamed.items() if new is None}
        for name in (key.removeprefix(BEGUN_PREFIX) for key in self._saved) if removed else ():
            if base_of(name) in removed:
                self.made_steps[name] = Note(name)
        if self._follows_record and self._saved:
            self.record.load(removed, has_completed=self._has_completed)
        for step in self._early:
            self._match(step)
        self._early.clear()
        self.lacks_key = False

    def add(self, step: Single) -> None:
        """Note a step that the handler has made. This gives it the name under which it is saved."""
        has_digest = self._follows_record or self.mode != "number" or self.is_by_inputs
        if step.kind != "sleep" and has_digest:
            step.inputs = self._plain_digest(step, step.given or step.call)
        if self._has_loaded:
            self._match(step)
        else:
            # 1. The lease has only some saved steps, and the handler runs while the rest is read.
            # 2. This step may be among the rest, even under another name, so `load` matches it.
            self._early.append(step)

    def reach(self, step: Single) -> None:
        """Note that the run has come to *step*. An ordinary step may have a compensation's name."""
        step.is_awaited = True
        if step.name in self._unreached:
            saved = self._saved.get(step.name)
            is_same = saved is None or step.inputs in (None, saved.inputs or step.inputs)
            if self._follows_record:  # Its digest does not tell two functions apart.
                is_same &= step.is_alert or step.is_of_agent
            # 1. An earlier run has saved a compensation, such as `mail#1` in an `except` block.
            # 2. This run does not enter that block, so an ordinary mail gets the same name.
            # 3. If it is another call, it does not show that the run has come to the compensation.
            if step.compensates or is_same:
                del self._unreached[step.name]

    @property
    def is_ordered(self) -> bool:
        """Whether the run must make the saved steps on its way, and not only by its end."""
        return self.mode != "inputs"

    @property
    def is_by_inputs(self) -> bool:
        """Whether steps are named after their inputs, as far as the journal is read."""
        return self.mode == "inputs" or self._journal.is_by_inputs

    def holds_back(self, position: float) -> bool:
        """Whether the run must make a saved step before it goes on to *position*."""
        is_held = self.is_ordered and self.record.unmade(position) is not None
        self.record.is_holding |= is_held
        return is_held

    def conflict(self, *, is_last: bool = False) -> GiveUp | None:
        """Why the run must have no new effect, unless it makes further saved steps first.

        With *is_last*, that effect is to complete or to restart the task.
        """
        if self._has_differences and (mixed := self.mix_up()):
            return mixed
        if self.patches.is_used and (other_path := self.patches.conflict()):
            return other_path
        if not self._unreached:
            for objection in self.objections:
                if reason := objection():
                    return StepsChanged(*reason)
            is_due = self.record.pending and (is_last or self.is_ordered)
            return self.changed or (self.record.conflict() if is_due else None)
        first, last = next(iter(self._unreached)), next(reversed(self._unreached))
        saved = self._saved.get(last)
        how = "completed" if saved is not None and saved.status == "completed" else "not completed"
        return found_mistake(
            f"an earlier run began to compensate with the step {first!r}, and this run would go on"
            f" as if it had not. Check that the compensation is whole: its last step, {last!r}, has"
            f" {how}. Then use `quorate resume ID --from STEP --new-keys` with the first step that"
            " was undone, or an earlier one that made any undone step's key. If nothing was undone,"
            " go forward instead, as `quorate resume ID --dry-run` shows, and make that step inside"
            " `with context.compensating(False):`"
        )

    @property
    def unreached(self) -> str | None:
        """The first compensation of earlier runs to which this run has not come."""
        return next(iter(self._unreached), None)

    @property
    def misses_compensation(self) -> bool:
        """Whether an earlier run began to compensate for an exception, and this one has not."""
        saved = (self._saved.get(name) for name in self._unreached)
        return any(step is None or step.compensates == AFTER_EXCEPTION for step in saved)

    def is_behind(self, position: int) -> bool:
        """Whether an earlier run went on to an ordinary step that had not ended at *position*."""
        later = filter(is_explicit_step, self._journal.after(position))
        made = self.made_steps
        return any(name not in made and not self._saved[name].compensates for name in later)

    def compensating_children(self) -> list[str]:
        """The unfinished children of compensations that this run has not reached."""
        saved = ((name, self._saved.get(name)) for name in self._unreached)
        return [name for name, step in saved if step and step.kind == "task" and not step.position]

    def mix_up(self) -> StepsChanged | None:
        """The proof that steps of one name have come in another order, if there is one.

        It drops the mismatches that prove nothing, so that each is examined only once.
        """
        while self._has_differences and self._mismatches:
            step, is_saved = self._mismatches[-1]
            for name in self._by_family.get((_family_of(step.name), step.inputs), ()):
                if self._has_taken(step, name, is_saved=is_saved):
                    how = f"has the inputs with which {name!r} was saved, so the order has changed"
                    return StepsChanged(step.name, f"{how}. {step.remedy or _OF_MIX_UP}")
            self._mismatches.pop()
        return None

    def warn_of_changed_inputs(self) -> None:
        """Warn if the handler has returned, and a step may have run under two names."""
        if self.is_ordered or self._follows_record:
            return
        unmade = (name for name in self._saved if name not in self.made_steps)
        if name := next(filter(is_handler_step, unmade), None):
            self._warn(
                f"the step {base_of(name)!r} was saved with inputs that the last run did not give"
                ' it. With match_steps="inputs", a step runs again whenever its inputs change'
            )

    def key_of_step(self, task_id: str, name: str) -> str:
        """The `step_key` of a function. Earlier code, which knows a former name, gets the same."""
        journal = self._journal
        first_name = next(iter(self._former_names(name)), name)
        text = f"{task_id}\n{journal.restarts}\n{first_name}\n{journal.discarded.get(name, 0)}"
        newest = journal.discarded.get(RETRIES_FROM)
        if retries := journal.discarded.get(RETRIES_FROM + name, newest):
            text += f"\n{retries}"
        return hashlib.sha256(text.encode()).hexdigest()[:32]

    def id_of_child(self, task_id: str, name: str) -> str:
        """The step's key as a UUIDv8 (RFC 9562, §5.8), so a restored cluster gets the same id."""
        key = self.key_of_step(task_id, name)
        # The literal 8 is the version, and the 9 has the bits of the variant.
        return f"{key[:8]}-{key[8:12]}-8{key[13:16]}-9{key[17:20]}-{key[20:]}"

    def release(self) -> None:
        """Forget the steps of the run, which has ended."""
        self.made_steps.clear()
        self._mismatches.clear()
        self._changed_steps.clear()

    def _match(self, step: Single) -> None:
        """Give *step* the digest and the name under which it is saved, and note any mismatch."""
        if step.inputs is not None:
            step.inputs = self._form(step, step.inputs)
        digest = step.inputs
        if step.kind != "sleep" and step.inputs is not None:
            self._use_former_type(step)
        if step.inputs is not None and (self._journal.newest or self._journal.resumable):
            self._use_former_fields(step, step.inputs)
        if self.mode == "inputs" and step.kind != "sleep":
            step.name = self._name_by_inputs(step)
        elif self.renamed:
            step.name = self._saved_name(step.name)
        self.made_steps[step.name] = step
        if step.inputs is not None:
            # The cluster resumes a child whose text is equal, even if its class has new fields.
            if self._journal.resumable.get(step.name) == step.inputs:
                step.suffix = self._journal.suffixes[step.name]
            if self.mode != "number":
                self._compare(step, has_former_fields=step.inputs != digest)
        if step.compensates or step.is_awaited:
            self.reach(step)

    def _compare(self, step: Single, *, has_former_fields: bool) -> None:
        """Note whether *step* has the inputs with which it was saved, or had begun."""
        name = step.name
        saved = self._saved.get(name)
        if saved is None:
            self._mismatches.append((step, False))
            # The cluster itself decides what becomes of a child that a resume finds changed.
            if step.kind == "function" and self._follows_record:
                saved = self._saved.get(name := BEGUN_PREFIX + name)
        if saved is not None and saved.is_accepted:
            self.accepted[name] = step.inputs or ""
        if saved is None or saved.inputs in (None, step.inputs):
            return
        if step.name in self._saved or saved.is_accepted:
            self._mismatches.append((step, True))
            self._has_differences = True
        if saved.is_accepted:
            return
        # The text of an exception that is not saved may differ, and so may that of a retry.
        has_error = step.is_alert or step.compensates == AFTER_EXCEPTION
        if self._checks_inputs and not (has_error or has_former_fields or step.follows_agent):
            if len(self._changed_steps) < _ADVISED_MAX:
                self._changed_steps.append(step)
                self.changed = self._error_of_changed()
        elif not self.changed:
            self._warn(
                f"a replay gave the step {base_of(step.name)!r} other inputs than it was saved"
                f" with. {_OF_ALERT if step.is_alert else _OF_OTHER_INPUTS}. If only a fresh id or"
                ' the like differs, the option match_steps="number" ends the check'
            )

    def _error_of_changed(self) -> StepsChanged:
        step = self._changed_steps[0]
        listed = given.listed(step)
        options = "".join(f" --accept {shlex.quote(one.name)}" for one in self._changed_steps)
        how = (
            f"has other inputs than it was saved with; they are now ({listed}). If it is still the"
            " same work, such as for the same customer with a new address, accept them:"
            f" `quorate resume ID{options}`. {_OF_CHANGED}"
        )
        if step.name not in self._saved:
            how += (
                ". Its earlier attempts may have had their effect. If they had, add"
                f" `--result {shlex.quote(step.name)} JSON` to that command. If you know that they"
                f" had none, use `quorate resume ID --from {base_of(step.name)!r} --new-keys`"
            )
        return StepsChanged(step.name, how)

    def _former_names(self, name: str) -> list[str]:
        base, _, number = name.rpartition("#")
        today = self.renamed.get(base) or base
        return [f"{former}#{number}" for former, new in self.renamed.items() if new == today]

    def _saved_name(self, name: str) -> str:
        """The name under which earlier code has saved the step *name*, or else *name*."""
        saved, discarded = self._saved, self._journal.discarded
        for candidate in (name, *self._former_names(name)):
            if candidate in saved or candidate in discarded or BEGUN_PREFIX + candidate in saved:
                return candidate
        return name

    def _use_former_type(self, child: Single) -> None:
        """If *child* was saved with a former name of its type, compare it by that name."""
        handler, args, kwargs = child.given or child.call
        if not isinstance(handler, Handler):
            return
        for name in handler.former_names:
            former = copy(handler)
            former.name = name
            if self._find_saved(child, (former, args, kwargs)):
                return

    def _use_former_fields(self, step: Single, digest: str) -> None:
        """If *step* was saved before its arguments got further fields, compare it without them."""
        if digest in self._former:  # Equal calls must keep equal digests, also new ones.
            step.inputs = self._former[digest]
            return
        if not self._has_unmade() or digest in self._saved_inputs:
            return
        base = base_of(step.name)
        if base in self._unexplained and not self._may_resume(step):
            return
        # A fresh id would cost each step all guesses. Matching by inputs cannot afford a miss.
        if not self._find_saved(step, step.given or step.call) and self.mode != "inputs":
            self._unexplained.add(base)

    def _may_resume(self, step: Single) -> bool:
        """Whether a miss could stop a retry, now or after the failure that is saved."""
        name = self._saved_name(step.name)
        saved = self._saved.get(name)
        if saved is None:
            return name in self._journal.resumable
        return saved.kind == "task" and saved.status in ("failed", "cancelled")

    def _find_saved(self, step: Single, call: Call) -> bool:
        """Give *step* this *call* and its saved digest, if it has one with or without fields."""
        for added in chain([inputs.NO_FIELDS], inputs.guess_added(call, is_exact=False)):
            if (digest := self._digest(step, call, added)) in self._saved_inputs:
                step.inputs = digest
                if step.kind == "task":
                    step.call = call
                self._former[self._digest(step, call)] = digest
                return True
        return False

    def _digest(self, step: Single, call: Call, added: inputs.Fields = inputs.NO_FIELDS) -> str:
        return self._form(step, self._plain_digest(step, call, added))

    def _plain_digest(
        self, step: Single, call: Call, added: inputs.Fields = inputs.NO_FIELDS
    ) -> str:
        if self._follows_record:
            return given.digest(self._salt, step, call, added)
        return inputs.digest(self._salt, call, added)

    def _form(self, step: Single, digest: str) -> str:
        """The digest as it is saved: with or without a key."""
        if step.key_id is None and not self._journal.key_ids:
            return self._forms.setdefault(digest, digest)
        if digest not in self._forms:
            forms = [digest, *(keyed(key, digest) for key in self._keys)]
            saved = (
                form for form in forms if form in self._saved_inputs or form in self._exact_digests
            )
            new = digest if step.key_id is None else keyed(key_of(step.key_id), digest)
            self._forms[digest] = next(saved, new)
        return self._forms[digest]

    def _saved_exact(self, step: Single, exact: str) -> str:
        """The exact digest under which earlier code has saved *step*, or else *exact*."""
        known, call = self._exact_digests, _as_made(step)
        if exact not in known and self._journal.is_by_inputs and self._has_unmade():
            guesses = inputs.guess_added(call, is_exact=True)
            digests = (inputs.exact_digest(self._salt, call, added)[0] for added in guesses)
            former = (self._form(step, digest) for digest in digests)
            known[exact] = next((digest for digest in former if known.get(digest) == digest), exact)
        return known.get(exact, exact)

    def _has_unmade(self) -> bool:
        """Whether a saved step with inputs is not made yet. Made ones are dropped on the way."""
        unmade = self._unmade
        while unmade and unmade[-1] in self.made_steps:
            unmade.pop()
        return bool(unmade)

    def _has_taken(self, step: Single, name: str, *, is_saved: bool) -> bool:
        """Whether *step* is the call that was saved as *name*, and not just an equal one."""
        other = self.made_steps.get(name)
        if other is None:
            return is_saved
        if other.inputs == step.inputs:
            return False
        if is_saved:
            return True
        # 1. The steps of a loop get the same list, and their functions fill it.
        # 2. A replay skips the saved functions, so the list grows only with the new ones.
        # 3. A new step then has the inputs of a saved one, although the order is the same.
        if inputs.share_argument(step.call, other.call) and self._has_changed(other):
            return False
        # If several steps of the loop have the inputs of *other*, they identify no item.
        alike = (made for made in self.made_steps.values() if made.inputs == other.inputs)
        return not any(
            twin is not other and _family_of(twin.name) == _family_of(name) for twin in alike
        )

    def _has_changed(self, step: Single) -> bool:
        digest = self._digest(step, step.given or step.call)
        return self._former.get(digest, digest) != step.inputs

    def _name_by_inputs(self, step: Single) -> str:
        """Count this call, and name it `base#digest-count`, unless it was saved by number."""
        base = base_of(step.name)
        exact, has_left_out = inputs.exact_digest(self._salt, _as_made(step))
        exact = self._saved_exact(step, self._form(step, exact))
        self._uses[base, exact] += 1
        if has_left_out and self._uses[base, exact] > 1:
            self._warn(
                f"calls of the step {base!r} differ at most in objects that cannot be compared, so"
                " they are matched by number: pass an id instead of the object"
            )
        name = self._saved_name(f"{base}#{exact}-{self._uses[base, exact]}")
        # 1. A workflow saves steps by number, and then its handler gets `match_steps="inputs"`.
        # 2. Under their new names they would run again, so each takes a saved one with its inputs.
        if name not in self._saved and name not in self._journal.resumable and self._by_inputs:
            digests = [step.inputs]
            # While it was matched by number, the object of its method was no input.
            if step.given is not None and step.workflow.replay.rules.shares_objects:
                digests.append(self._digest(step, given.without_objects(step.given)))
            for digest in digests:
                if numbered := self._by_inputs.get((base, digest)):
                    step.inputs = digest
                    return numbered.pop(0)
        by_number = self._saved_name(step.name)
        saved = self._saved.get(by_number)
        # A step that was saved without inputs can be found only by its number.
        return by_number if saved is not None and saved.inputs is None else name

    def _inputs_by_name(self) -> dict[str, str | None]:
        """The digests of the saved steps, and of the children that wait to be resumed."""
        saved = {name: step.inputs for name, step in self._saved.items()}
        return {**self._journal.resumable, **saved}

    @cached_property
    def _saved_inputs(self) -> set[str | None]:
        return set(self._inputs_by_name().values())

    @cached_property
    def _exact_digests(self) -> dict[str, str]:
        """From each exact digest to the one in the names of its steps."""
        parts = (name.rpartition("#")[2].partition("-") for name in self._inputs_by_name())
        return {exact: exact for exact, dash, _ in parts if dash}

    @cached_property
    def _unmade(self) -> list[str]:
        return [name for name, digest in self._inputs_by_name().items() if digest is not None]

    @cached_property
    def _by_inputs(self) -> dict[tuple[str, str | None], list[str]]:
        """The numbered steps, in the order of their numbers."""
        by_name = self._inputs_by_name()
        numbered = [name for name in by_name if name.rpartition("#")[2].isdecimal()]
        by_inputs = defaultdict(list)
        for name in sorted(numbered, key=lambda name: (len(name), name)):
            base = base_of(name)
            by_inputs[self.renamed.get(base) or base, by_name[name]].append(name)
        return by_inputs

    @cached_property
    def _by_family(self) -> dict[tuple[str, str | None], list[str]]:
        by_family = defaultdict(list)
        for key, saved in self._saved.items():
            name = key.removeprefix(BEGUN_PREFIX) if self._follows_record else key
            if name == key or name not in self._saved:  # A trace stands for its step.
                by_family[_family_of(name), saved.inputs].append(name)
        return by_family

    def _compensations(self) -> dict[str, None]:
        """The saved steps that the run must reach before it has a new effect.

        If the workflow has gone on after a saved failure, the steps between were a fallback.
        Changed code may then add steps before them, or remove them.
        """
        steps = sorted(self._saved.items(), key=lambda item: item[1].added)
        ordinary = (
            step.added for name, step in steps if is_handler_step(name) and not step.compensates
        )
        went_on = max(ordinary, default=0)
        return {
            name.removeprefix(BEGUN_PREFIX): None
            for name, step in steps
            if step.compensates not in (None, CLEANUP) and step.kind != "sleep"
            if step.compensates == AFTER_EXCEPTION or step.added > went_on
        }


def _family_of(name: str) -> str:
    """What the names of one loop have in common, even if they count its turns."""
    return _DIGITS.sub("", base_of(name))


def _as_made(step: Single) -> Call:
    """The call of *step*. While the journal was loading, the handler may have changed its data."""
    return step.call if step.copies is None else step.copies.for_attempt()
