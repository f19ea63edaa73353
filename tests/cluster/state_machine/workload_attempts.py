"""Adds the fields of later versions of replays to the random workload's commands, at random."""

from dataclasses import replace

from quorate.base.values.new_task import Backoff
from quorate.cluster.state_machine.flow_control.commands import DeleteLimit, ResumeLimit, SetLimit
from quorate.cluster.state_machine.records.settings import LimitSettings, Rate
from quorate.cluster.state_machine.tasks.commands import Fail
from quorate.cluster.state_machine.workflows.commands import AddSteps, NewAttempt, NewStep, Suspend

LIMITS = ((), (("model", 1),), (("model", 1),), (("model", 3), ("provider", 1)), (("api", 1),))


def limit_change(rng):
    """A command about the limits that only functions name."""
    name, every_ms = rng.choice(("model", "model", "provider")), rng.choice((400, 5_000, 30_000))
    setting = SetLimit(name, LimitSettings(None, Rate(1, every_ms, 1), rng.random() < 0.5))
    return rng.choices((setting, DeleteLimit(name), ResumeLimit(name)), (8, 1, 1))[0]


def vary_third(rng, command):
    """*command* as a worker with version 3 of replays may send it."""
    if isinstance(command, Fail) and command.step and rng.random() < 0.5:
        return replace(command, pause="model", retry_after_ms=rng.choice((None, 12_000)))
    if not isinstance(command, AddSteps | Suspend) or rng.random() < 0.15:
        return command
    if isinstance(command, Suspend):
        return replace(command, replay=3)
    steps = [
        step._replace(
            name="patch:p" if step.result and rng.random() < 0.1 else step.name,
            compensates="cleanup" if rng.random() < 0.1 else step.compensates,
            is_uncertain=step.error is not None and rng.random() < 0.3,
            attempt=step.attempt and step.attempt._replace(limits=rng.choice(LIMITS)),
        )
        for step in command.steps
    ]
    return replace(command, steps=tuple(steps), replay=3)


def vary(rng, command, page):
    """*command* with newer fields, or a failure of its run. *page* has the task's steps."""
    replay = rng.choice((1, 2, 2, 2))
    functions = [step for step in page.steps if (step.kind, step.status) == ("function", "open")]
    if isinstance(command, AddSteps):
        return replace(
            command,
            steps=tuple(_step(rng, step, functions) for step in command.steps),
            replay=replay,
            warnings=rng.choice(((), (f"warning {rng.randrange(3)}",))),
            untimed_ms=rng.choice((0, 0, 3_000)),
        )
    if rng.random() < (0.5 if functions else 0.1):
        return _failure(rng, command, page, functions)
    if isinstance(command, Suspend):
        return replace(command, replay=replay, seen=rng.choice((None, 0, 3)))
    return command


def _step(rng, step, functions):
    if step.task is None and rng.random() < 0.5:
        attempt = NewAttempt(
            rng.randint(1, 2),
            rng.randrange(4),
            rng.choice((None, Backoff(initial_ms=300))),
            rng.choice((None, None, 0)),
            rng.random() < 0.8,
        )
        step = NewStep(step.name, error=rng.choice((None, "busy")), attempt=attempt)
    names = [step.name, f"timer:{step.name}", *(each.name for each in functions)]
    return step._replace(
        name=rng.choice(names),
        inputs=rng.choice((None, "digest")),
        compensates=rng.choice((None, None, None, "failure", "exception")),
    )


def _failure(rng, command, page, functions):
    retry, counts = rng.choice(((True, True), (True, True), (True, False), (False, True)))
    return Fail(
        command.task_id,
        command.lease_token,
        "broken",
        retry,
        counts=counts,
        exception=rng.choice((None, b"1" * 2_000)),
        step=rng.choice([None, *(step.name for step in functions or page.steps[:1])]),
        cursor=rng.choice((None, tuple(page.next))),
        has_crashed=rng.random() < 0.5,
    )
