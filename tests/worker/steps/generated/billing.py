"""Generated billing runs, and the books of a bank that honours the keys.

Each function and each child without steps charges one customer, which is its label. The last step
of a compensation refunds all charges of its saga. The whole run is a saga too, which only a
cancel undoes. Its *pivot* is the end of that saga. A *flag* is a compensation that undoes
nothing. This module imports nothing from Quorate.
"""

from __future__ import annotations

import random
from itertools import takewhile

from tests.worker.steps.generated.programs import Program
from tests.worker.steps.generated.statements import Scope, under
from tests.worker.steps.generated.trees import TreeWriter

# A race or a caught failure would leave a customer out on purpose.
KINDS = frozenset({
    "function", "flaky", "failing", "lost_answer", "child", "sleep", "signal", "all", "piece",
    "fan_out", "saga", "gather", "task_group",
})  # fmt: skip
OF_SETTLING = {"flagged": 6, "addressed": 4, "listed": 3}
NOTHING = "nothing"  # What a flag undoes.


class BillingWriter(TreeWriter):
    """A retry from a step repeats all later steps, so no saga shares its task with a branch."""

    _branching = frozenset()  # The levels of the tasks that are inside a branch here.

    def _nested(self, scope):
        return super()._nested(scope) | OF_SETTLING

    def flagged(self, scope):
        flag = self._wait(self._function(scope, f', undoes="{NOTHING}"', "flag"))
        return [*under("try:", self._risky(scope)), *under("except Exception:", [flag, "raise"])]

    def addressed(self, scope):
        """A step whose inputs change when the customer moves."""
        name, label = self._place(scope, "addressed")
        options = self.dice.choice(["", "", ", loses_answers=True"]) + scope.options
        step = f"context.step({name}, run.send, {label}, run.address(){options})"
        return [self._wait((label, step)), *self.failing(scope)]

    def listed(self, scope):
        """A loop whose order changes with a query."""
        name = self._new("listed")
        label, options = f'f"{name} {{each}}"', f', refusals=int(each == "b"){scope.options}'
        step = f'context.step("{name}", run.plain_work, {label}{options})'
        return under(f'for each in run.customers("{name}"):', [self._wait((label, step))])

    def failing(self, scope):
        return [self._wait(self._function(scope, ", refusals=1"))]

    def saga(self, scope):
        if scope.blocks or scope.level in self._branching:
            return self.failing(scope)
        name = self._new("saga")
        saga = f'"{name}"'
        inner = scope.in_block(saga)
        body = [self._wait(self._function(inner, word=f"do_{name}_")), *self._risky(inner)]
        body.append(f"run.commits({saga})")
        undo = [*self._undoing(scope, f"undo_{name}_", saga), "raise"]
        return [*under("try:", body), *under("except (Exception, asyncio.CancelledError):", undo)]

    def whole_run(self):
        def step(name, options=""):
            return self._wait(
                (f'"{name}"', f'context.step("{name}", run.plain_work, "{name}"{options})')
            )

        body = [*self.block(Scope()), 'run.commits("run")']
        undo = under("except asyncio.CancelledError:", [step("refund", ', undoes="run"'), "raise"])
        settle = [self._wait(('"sleep"', 'context.sleep("settle", 0.001)')), step("payout")]
        return [*under("try:", body), *undo, *under("with context.shielded():", settle)]

    def gather(self, scope):
        if scope.blocks:  # Its other branches would go on during the refund.
            return self.task_group(scope)
        join = ["await asyncio.gather(*(each() for each in branches))"]
        return self._branches(scope, join, is_awaited=False)

    def _branches(self, scope, join, *, is_awaited):
        outer, self._branching = self._branching, self._branching | {scope.level}
        lines = super()._branches(scope, join, is_awaited=is_awaited)
        self._branching = outer
        return lines


def generate(seed, kinds):
    dice = random.Random(f"billing {seed}")
    is_async = dice.random() > 0.15
    writer = BillingWriter(dice, KINDS & kinds | set(OF_SETTLING), "patched", is_async=is_async)
    body = under(f"{'async ' * is_async}def handler(context, run, items):", writer.whole_run())
    sources = {"patched": "\n".join([*writer.pieces, *body])}
    return Program(seed, "async" if is_async else "plain", sources, frozenset(writer.used))


def books(ledger):
    """The charges that no refund has undone, by customer, and the customers that got a second."""
    keys, charges, twice = set(), {}, []
    for number, call in enumerate(ledger.calls):
        key = call.key, number >= ledger.forgotten.get(call.key, 0)
        if not call.has_effect or key in keys:
            continue
        keys.add(key)
        work = call.work
        if work.undoes is None:
            twice += [work.label] * (work.label in charges)
            charges[work.label] = work
        elif not work.left:
            charges = {n: e for n, e in charges.items() if work.undoes not in ("run", *e.inside)}
    return charges, twice


def violations(ledger):
    """Each customer has exactly one charge, net of refunds, or none after a cancel in time."""
    charges, twice = books(ledger)
    yield from (("charged twice", customer) for customer in twice)
    ending = ledger.endings[-1]
    last_runs = {run.task_id: run for run in ledger.runs}
    root = last_runs[ledger.runs[0].task_id]
    if ledger.cancelled_after is not None and "run" not in root.committed:
        yield from _after_cancel(ending, charges, root, last_runs.values())
        return
    for customer in {each.work.label for each in ledger.calls if not each.work.undoes}:
        if customer not in charges:
            yield "not charged", customer
    if ending.status != "completed":
        yield "no advice helps", ending.error


def violations_of_outages(ledger):
    """What must hold at any time if bugs and outages only pause the run."""
    charges, twice = books(ledger)
    yield from (("charged twice", customer) for customer in twice)
    for call in takewhile(lambda call: call.ending != "refusal", ledger.calls):
        if call.work.undoes and not ledger.is_cancelled:
            yield "refunded without a cause", call.work.label
    if "payout" in charges:
        customers = {each.work.label for each in ledger.calls if not each.work.undoes}
        yield from (("paid out unpaid", customer) for customer in customers - charges.keys())


def unfinished_refunds(ledger):
    """At the end, the last step of each compensation that has begun has had its effect."""
    begun = {each.work.undoes for each in ledger.calls if each.work.undoes}
    done = {each.work.undoes for each in ledger.calls if each.has_effect and not each.work.left}
    return [("half refunded", saga) for saga in sorted(begun - done)]


def _after_cancel(ending, charges, root, last_runs):
    """A handler that has compensated for a failure raises that failure, and never the cancel."""
    committed = {saga for run in last_runs for saga in run.committed}
    has_reacted = any("undo_" in each or each.startswith("flag") for each in root.awaited)
    has_raised_failure = root.ending == "failed" and has_reacted
    for customer, work in charges.items():
        if not (has_raised_failure and committed.issuperset(work.inside)):
            yield "charged after a cancel", customer
    if ending.status != "cancelled":
        yield "the cancel is lost", f"{ending.status}: {ending.error}"
