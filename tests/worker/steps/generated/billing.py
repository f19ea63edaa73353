"""Generated billing runs, and the books of a bank that honours the keys.

Each function and each child without steps charges one customer, which is its label. The last step
of a compensation refunds all charges of its saga. It imports nothing from Quorate.
"""

from __future__ import annotations

import random
from collections import Counter

from tests.worker.steps.generated.programs import Program
from tests.worker.steps.generated.statements import Scope, under
from tests.worker.steps.generated.trees import TreeWriter

# A race or a caught failure would leave a customer out on purpose.
KINDS = frozenset({
    "function", "flaky", "failing", "lost_answer", "child", "sleep", "signal", "all", "piece",
    "fan_out", "saga", "gather", "task_group",
})  # fmt: skip


class BillingWriter(TreeWriter):
    """A retry from a step repeats all later steps, so no saga shares its task with a branch."""

    _branching = frozenset()  # The levels of the tasks that are inside a branch here.

    def failing(self, scope):
        return [self._wait(self._function(scope, ", refusals=1"))]

    def saga(self, scope):
        if scope.blocks or scope.level in self._branching:
            return self.failing(scope)
        name = self._new("saga")
        saga = f'"{name}"'
        inner = scope.in_block(saga)
        body = [self._wait(self._function(inner, word=f"do_{name}_")), *self._risky(inner)]
        undo = [*self._undoing(scope, f"undo_{name}_", saga), "raise"]
        return [*under("try:", body), *under("except (Exception, asyncio.CancelledError):", undo)]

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
    writer = BillingWriter(dice, KINDS & kinds, "patched", is_async=is_async)
    body = under(f"{'async ' * is_async}def handler(context, run, items):", writer.block(Scope()))
    sources = {"patched": "\n".join([*writer.pieces, *body])}
    return Program(seed, "async" if is_async else "plain", sources, frozenset(writer.used))


def violations(ledger):
    """The run has completed, and each customer has exactly one charge, net of refunds."""
    keys, charges = set(), []
    for call in ledger.calls:
        if not call.has_effect or call.key in keys:
            continue
        keys.add(call.key)
        if call.work.undoes is None:
            charges.append(call.work)
        elif not call.work.left:
            charges = [each for each in charges if call.work.undoes not in each.inside]
    counts = Counter(each.label for each in charges)
    for customer in {each.work.label for each in ledger.calls if not each.work.undoes}:
        if counts[customer] != 1:
            yield "charged twice" if counts[customer] else "not charged", customer
    if ledger.endings[-1].status != "completed":
        yield "no advice helps", ledger.endings[-1].error
