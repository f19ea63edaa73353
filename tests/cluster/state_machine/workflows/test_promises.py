"""Generated workflows run on the state machine and on a reference, which must agree.

So a saved function never runs again, an outcome never changes, children and signals exist exactly
once, and a task is blocked only while it has something to wait for. Meanwhile, commands are
repeated, workers leave and send late commands, nodes load snapshots, and users interfere.
The reference has the retries, cancels and deletions of rules 10.
"""

import random
from dataclasses import replace
from itertools import count

import pytest

from quorate.cluster.state_machine import timers
from quorate.cluster.state_machine.commands import Refused
from quorate.cluster.state_machine.scheduling.commands import Leave
from quorate.cluster.state_machine.tasks.commands import Cancel, Complete, DeleteTask, Fail, Retry
from quorate.cluster.state_machine.tasks.queries import GetCounts
from quorate.cluster.state_machine.workflows.commands import AddSteps, NewStep, Restart, Suspend
from tests.cluster.state_machine.invariants import check
from tests.cluster.state_machine.workflows.conftest import LargeDriver, failed, new, saved, sleep
from tests.cluster.state_machine.workflows.reference import ENDED, Reference, Step, Task
from tests.seeds import SEED


def program(rng, depth):
    """Stages that a handler waits for in turn: `all` or `any`, and the kinds of steps by name."""
    kinds = ["function", "sleep", *["child"] * (2 - depth)]
    stages, signals = [], count(1)
    for stage in range(rng.randint(0, 4 - depth)):
        steps = {f"s{stage}#{n}": rng.choice(kinds) for n in range(rng.randint(1, 3))}
        if rng.random() < 0.3:
            steps[f"signal:go#{next(signals)}"] = "signal"
        stages.append((rng.choice((all, all, any)), steps))
    return stages


class History:
    """Handlers decide by what they read from the state machine, never by the reference."""

    def __init__(self, seed, replay):
        self.rng, self.numbers = random.Random(seed), count()
        self.driver, self.model = LargeDriver(10), Reference(is_third=replay == 3)
        self.driver.replay = replay
        self.programs = {}  # The depth and the stages of each task.
        self.read = {}  # For each task, the cursor and the steps of a reader that follows it.
        self.late = []  # The commands of runs that have lost their leases.

    def tasks(self):
        return [task for task in self.model.tasks.values() if not task.is_deleted]

    def unfinished(self):
        return [task for task in self.tasks() if task.status not in ENDED]

    def new_id(self, depth):
        task_id = f"t{next(self.numbers)}"
        self.programs[task_id] = depth, program(self.rng, depth)
        return task_id

    def send(self, command, *, may_repeat=True):
        """Send a command, and perhaps again. The gateway then gives children other ids."""
        if isinstance(command, AddSteps | Suspend):
            command = replace(command, replay=self.driver.replay)
        assert not isinstance(self.driver.do(command), Refused)
        if isinstance(command, AddSteps):
            command = replace(command, tasks=tuple(new(f"{each.id}b") for each in command.tasks))
        if self.rng.random() < 0.3 and may_repeat:
            assert self.driver.do(command).is_duplicate

    def submit(self):
        tasks, task_id = self.tasks()[-6:], self.new_id(0)
        chosen = tuple(self.rng.sample(tasks, min(len(tasks), self.rng.choice((0, 0, 1, 2)))))
        anyway = self.rng.random() < 0.5
        self.driver.put(task_id, depends_on=tuple(each.id for each in chosen), runs_anyway=anyway)
        self.model.submit(task_id, chosen, runs_anyway=anyway)

    def advance(self, task):
        if task.status == "pending":
            lease = self.driver.start(task.id)
            carried = lease.steps.steps if lease.steps else ()
            self.model.lease(task)
            self.compare()
            assert {step.name: step for step in carried} == self.read[task.id][1]
        elif task.status == "processing":
            self.replay(task, self.driver.token(task.id))
        elif any(name.startswith("signal:") for name in self.driver.task(task.id).blocked_on):
            self.signal(task, b"%d" % next(self.numbers))
        else:
            self.driver.after(300)

    def replay(self, task, token):
        """Run the handler from the top, up to its next command."""
        _, known = self.read[task.id]
        if self.driver.task(task.id).cancel_requested:
            return self.undo(task, token, "cancelled")
        ended = {name for name, step in known.items() if step.status != "open"}
        for mode, steps in self.programs[task.id][1]:
            own = {name: kind for name, kind in steps.items() if kind != "signal"}
            if missing := {name: kind for name, kind in own.items() if name not in known}:
                return self.add(task, token, missing)
            if not mode(name in ended for name in steps):
                return self.suspend(
                    task, token, (tuple(steps),) if mode is all else tuple(zip(steps))
                )
            if losers := [name for name in own if name not in ended]:
                return self.abandon(task, token, losers)
            if mode is all and any(known[name].status != "completed" for name in steps):
                return self.undo(task, token, "failed")
        return self.finish(task, token)

    def abandon(self, task, token, losers):
        children = [self.driver.task(task.steps[e].task.id) for e in losers if task.steps[e].task]
        if len(children) == len(losers) and all(each.cancel_requested for each in children):
            self.suspend(task, token, (tuple(losers),))
        else:
            cancels = tuple(NewStep(name, cancel=True) for name in losers)
            self.send(AddSteps(task.id, token, cancels), may_repeat=not self.model.is_third)
            self.model.abandon(task, losers)

    def finish(self, task, token):
        if self.rng.random() < 0.15:
            read = self.rng.randrange(3)
            self.send(Restart(task.id, token, read=(("go", read),)))
            self.model.restart(task, read)
        else:
            result = b"%d" % token * self.rng.choice((1, 200))
            self.send(Complete(task.id, token, result))
            self.model.end(task, "completed", result)

    def undo(self, task, token, status):
        _, known = self.read[task.id]
        if waiting := tuple(
            name for name, step in known.items() if step.status == "open" and step.task_id
        ):
            self.suspend(task, token, (waiting,))
        elif "s0#0" in known and "undo" not in known and self.rng.random() < 0.6:
            kind = "child" if "undo" in task.earlier else self.rng.choice(("function", "child"))
            self.add(task, token, {"undo": kind})
        else:
            self.send(Fail(task.id, token, "no", retry=False, is_cancelled=status == "cancelled"))
            self.model.end(task, status)

    def suspend(self, task, token, until):
        self.send(Suspend(task.id, token, until))
        self.model.suspend(task, until)

    def add(self, task, token, kinds):
        news, children, steps = [], [], {}
        for name, kind in kinds.items():
            step = steps[name] = Step(kind)
            if kind == "child":
                step.task = Task(self.new_id(self.programs[task.id][0] + 1), parent=task)
                type_ = task.earlier.get(name, step.task).id
                news.append(NewStep(name, task=len(children)))
                children.append(new(step.task.id, type=type_))
            elif kind == "sleep":
                news.append(sleep(name, self.rng.choice((0, 300, 900))))
                step.until_ms = self.driver.wall_ms + news[-1].sleep_ms
            elif self.rng.random() < 0.2:
                step.status = "failed"
                news.append(failed(name))
            else:
                step.status, step.result = "completed", b"%d" % next(self.numbers)
                news.append(saved(name, step.result))
        command = AddSteps(
            task.id, token, tuple(news), tuple(children), cursor=self.read[task.id][0]
        )
        if self.model.stop_at(task, steps):
            only_children = tuple(each for each in news if each.task is not None)
            self.send(replace(command, steps=only_children), may_repeat=False)
        elif self.rng.random() < 0.1:
            self.late.append(command)
            self.driver.do(Leave(self.driver.task(task.id).worker_id))
            self.model.interrupt(task)
        else:
            self.send(command)
            self.model.add(task, steps)

    def signal(self, task, payload):
        page = self.driver.page(task.id)
        is_first = all(e.position <= (page.seen or 0) for e in page.steps if e.kind == "signal")
        self.driver.signal(task.id, "go", payload, payload.decode())
        self.model.signal(task, payload, is_first=is_first)

    def interfere(self, task):
        match self.rng.choice(("signal", "signal", "cancel", "cancel", "force", "delete", "late")):
            case "signal":
                self.signal(task, self.rng.choice((b"x", b"y")))
            case "cancel":
                self.driver.do(Cancel(task.id))
                self.model.cancel(task)
            case "force":
                self.driver.do(Cancel(task.id, force=True))
                self.model.force(task)
            case "delete":
                chosen = self.rng.choice(self.tasks()[-8:])
                self.driver.do(DeleteTask(chosen.id))  # `test_deleting.py` has the descendants.
                self.model.delete(chosen)
            case "late" if self.late:
                assert isinstance(self.driver.do(self.late.pop()), Refused)

    def retry(self, task):
        own = [name for name in task.steps if ":" not in name]
        start = self.rng.choice([None, *own[: 1 if "cancel" in own else None]])
        if self.model.is_third and (task.earlier or self.rng.random() < 0.6):
            start = None
        reply = self.driver.do(Retry(task.id, from_step=start))
        if task.parent and not isinstance(reply, Refused):
            self.model.retry_child(task, start, self.driver.steps)
        self.model.retry(task, start)

    def step(self):
        chance, unfinished = self.rng.random(), self.unfinished()
        stopped = [task for task in self.tasks() if task.status in {"failed", "cancelled"}]
        if not unfinished or chance < 0.04:
            self.submit()
        elif chance < 0.14:
            self.interfere(self.rng.choice(unfinished))
        elif chance < 0.22 and stopped:
            self.retry(self.rng.choice(stopped))
        else:
            self.advance(self.rng.choice(unfinished))
        if self.rng.random() < 0.02:
            self.driver.reload()
        self.compare()

    def compare(self):
        self.driver.settle()
        self.model.settle(self.driver.wall_ms)
        assert sum(n for _, n in self.driver.machine.answer(GetCounts()).by_status) == len(
            self.tasks()
        )
        for task in self.tasks():
            cursor, known = self.read.get(task.id, (None, {}))
            page = self.driver.page(task.id, cursor)
            known = (known if page.after else {}) | {step.name: step for step in page.steps}
            self.read[task.id] = page.next, known
            found = {
                name: (step.status, step.result, step.task_id)
                for name, step in known.items()
                if not name.startswith("begun:")  # The simulation judges these traces.
            }
            expected = {
                name: (step.status, step.result, step.task and step.task.id)
                for name, step in task.steps.items()
            }
            if task.status == "cancelled" and not task.runs_anyway:
                # Of several dependencies that did not complete, any may have cancelled the task.
                for name in (f"dependency:{each.id}" for each in task.dependencies):
                    found[name], expected[name] = found[name][1:], expected[name][1:]
            assert (page.status, found) == (task.status, expected), task.id


@pytest.mark.slow
@pytest.mark.parametrize(("units", "replay"), [(1, 1), (1_000, 1), (1, 3), (1_000, 3)])
@pytest.mark.parametrize(
    "seeds",
    [
        pytest.param(range(2), id="few"),
        pytest.param(range(2, 6), id="some", marks=pytest.mark.long),
        pytest.param(range(6, 200), id="many", marks=pytest.mark.search),
    ],
)
def test_workflows_follow_the_reference_and_end_when_left_alone(monkeypatch, units, replay, seeds):
    monkeypatch.setattr(timers, "UNITS_MAX", units)
    for seed in seeds:
        history = History(10_000 * SEED + units + seed, replay)

        for _ in range(200):
            history.step()
        for _ in range(5_000):
            if not (unfinished := history.unfinished()):
                break
            history.advance(history.rng.choice(unfinished))
            history.compare()

        assert (history.unfinished(), check(history.driver.machine)) == ([], [])
