"""What the versions of replays do differently. No other module of the worker compares versions.

A workflow in flight keeps its version, so the rules of a released version never change.
"""

from __future__ import annotations

from quorate.base.values.step_values import FIRST_REPLAY, NEWEST_REPLAY
from quorate.client.current_run import EffectKind
from quorate.worker.session.actions import Object

_SENT: tuple[EffectKind, ...] = ("task", "signal", "message", "webhook")
_CALLED: tuple[EffectKind, ...] = ("call",)


class Rules:
    """The rules of one *version*. Search for a rule's name to find the code that follows it."""

    def __init__(self, version: int) -> None:
        self.version = version
        second, third, fourth, fifth = version >= 2, version >= 3, version >= 4, version >= 5
        sixth = version >= 6
        self.orders_branches = second  # Otherwise each wait ends as soon as it can.
        self.sorts_sets = second  # Sets in the task's data and in results get a fixed order.
        self.compares_inputs = second  # Otherwise steps match only by their numbers.
        self.protects_compensations = second  # A cancel waits for them.
        self.has_step_attempts = second  # Otherwise functions use up those of the task.
        self.fails_invalid_step = second  # Otherwise an invalid child fails the whole task.
        self.is_versioned = second  # The cluster takes the version, warnings and `seen`.
        self.protects_cleanup = third  # Steps in `finally` and `__exit__` finish too.
        self.closes_generators = third  # Abandoned ones are closed before further steps.
        self.cancels_branches = third  # A handler that fails for good cancels its branches.
        self.awaits_children = third  # A compensation waits for the cancelled ones to stop.
        self.keeps_cancel = third  # No timeout turns a cancel into `TimeoutError`.
        self.ends_group_cancel = third  # A `TaskGroup` that has failed breaks no later timeout.
        self.resumes_children = third  # Otherwise a retry makes them anew.
        self.proposes_ids = third  # Of children. Only then does a retry count their steps.
        self.saves_past_timeouts = third  # Also one that is over when its block begins.
        self.passes_alerts = third  # A step in `compensating(False)` makes no retry keep a failure.
        self.keeps_one_path = third  # Of a patch, whichever code gets the workflow.
        # A node of 0.9.0 gives a failed function a new key in a retry, unless it has this mark.
        self.marks_uncertain = third and not fourth
        self.saves_large_results = third  # Only then is the cluster sure to take the upload.
        self.shows_late_results = fourth  # Of steps that complete in spite of a cancel.
        self.encrypts_untyped = fourth  # Results and children's data, if the run has a secret.
        self.refuses_secret_names = fourth  # Of steps and signals, with an `Encrypted` value.
        self.keeps_types = fourth  # Of a function's result, where its annotation names none.
        self.keeps_unset = fourth  # The fields of a child's result. They affect later inputs.
        self.refuses_changes = fourth  # Of a child's argument, and of a restart's checkpoint.
        self.sets_late_fields = fourth  # Those of a dataclass in a result that have `init=False`.
        self.checks_results = fifth  # Otherwise its class may change a child's result in reading.
        self.keeps_classes = fifth  # A function that has returned completes: `saved_results.py`.
        self.refuses_short_secrets = fifth  # In names, also those of six or seven characters.
        self.ends_cancelled = fourth  # If it has compensated for a failure, and was cancelled too.
        self.reports_reads = fourth  # Of signals, when a run suspends or completes.
        self.binds_variables = fourth  # A function sees them as they were when its step was made.
        self.awaits_threads = fourth  # A compensation waits for those of losers and of cancels.
        # What a handler must not send between its steps. A `call` is that of a `@task`.
        self.refused_effects = _SENT * fourth + _CALLED * fifth
        self.extends_timeout = fourth  # Only then is the cluster sure to take `untimed` alone.
        self.derives_webhook_ids = fourth  # Otherwise the first direct call has the caller's id.
        self.follows_record = fifth  # A run must make each saved step, with the same inputs.
        self.copies_inputs = fifth  # A function gets copies of its plain data.
        self.shares_objects = sixth  # That of a method, and a model with a private connection.
        self.warns_of_copies = sixth  # Otherwise only the log says that a change is lost.
        self.saves_fields = sixth  # Of a model in a result, and nothing else of it: `classes.py`.
        self.refuses_eager_tasks = sixth  # Otherwise their timeouts and compensations go wrong.
        self.pauses_steps = sixth  # Those whose attempts nobody has stated do not fail.


_RULES = {version: Rules(version) for version in range(FIRST_REPLAY, NEWEST_REPLAY + 1)}
NEWEST = _RULES[NEWEST_REPLAY]


def rules_of(lease: Object) -> Rules:
    """The rules for the run of this *lease*. It is empty in the process of a run without steps."""
    return _RULES.get(lease.get("replay", FIRST_REPLAY), NEWEST)
