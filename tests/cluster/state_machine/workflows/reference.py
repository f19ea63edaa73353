"""The rules of workflows, as simply as they can be written. It imports nothing from the product.

It has no indexes, counters or budgets: `settle` scans everything until nothing changes.
"""

from __future__ import annotations

from dataclasses import dataclass, field

ENDED = ("completed", "failed", "cancelled")


@dataclass(eq=False)
class Step:
    kind: str
    status: str = "open"
    result: bytes | None = None
    until_ms: int | None = None
    task: Task | None = None
    is_handled: bool = False  # Whether the handler has added a step since this one ended.
    is_hidden: bool = False  # Whether the next run loses it, unless it completes.
    has_stake: bool = False  # Whether its child had steps to lose when it ended.
    is_retried: bool = False  # Whether its child was retried by itself.
    is_stop: bool = False
    has_run: bool = False  # Whether its child had run by then.

    @property
    def is_at_stake(self):
        is_lasting = self.is_handled or self.status in {"open", "completed"}
        return is_lasting or self.has_stake or self.kind == "function"


@dataclass(eq=False)
class Task:
    id: str
    status: str = "pending"
    result: bytes | None = None
    parent: Task | None = None
    dependencies: tuple[Task, ...] = ()
    runs_anyway: bool = False
    steps: dict[str, Step] = field(default_factory=dict)
    former_children: tuple = ()  # Those that were unfinished when steps were last discarded.
    until: tuple = ()
    # With version 3 of replays:
    earlier: dict = field(default_factory=dict)  # The children to resume, by the names of steps.
    resumed_with: set | None = None  # The steps that it had when it was resumed.
    is_stuck: bool = False  # Whether it has ended because it, or a descendant, cannot go on.
    signal_ids: set = field(default_factory=set)
    has_steps: bool = False
    is_asked_to_stop: bool = False
    is_deleted: bool = False
    has_restarted: bool = False
    has_run: bool = False
    may_be_replaced: bool = False  # Whether it waits to be resumed only for the sake of its id.

    def open_steps(self):
        return {name: step for name, step in self.steps.items() if step.status == "open"}

    def signals(self):
        return [step for step in self.steps.values() if step.kind == "signal"]

    def has_steps_to_lose(self):
        """Functions fail without an exception here, so they keep their keys."""
        return self.has_steps and (
            self.resumed_with is not None
            or self.has_restarted
            or any(step.is_at_stake for step in self.steps.values() if step.kind != "cancel")
        )

    def has_ended(self, name):
        return name in self.steps and self.steps[name].status != "open"


class Reference:
    """All tasks, including deleted ones. All signals have the name `go`."""

    def __init__(self, *, is_third):
        self.tasks = {}
        self.is_third = is_third  # Whether all workflows have version 3 of replays.

    def submit(self, task_id, dependencies, *, runs_anyway):
        task = self.tasks[task_id] = Task(
            task_id, dependencies=dependencies, runs_anyway=runs_anyway
        )
        self._begin(task)

    def signal(self, task, payload, *, is_first):
        """The payload is also its id. It *is_first* if the handler has seen all earlier ones."""
        if task.status not in ENDED and payload not in task.signal_ids:
            task.signal_ids.add(payload)
            name = f"signal:go#{len(task.signals()) + 1}"
            is_unexpected = is_first and not any(name in each for each in task.until)
            may_run = all(step.kind != "dependency" for step in task.open_steps().values())
            if task.status == "blocked" and is_unexpected and may_run:
                task.status = "pending"
            task.steps[name] = Step("signal", "completed", payload)

    def add(self, task, steps):
        """Add the steps of a handler that has seen all earlier ones."""
        assert not steps.keys() & task.steps.keys(), "a step that was saved has run again"
        task.has_steps = True
        for step in task.steps.values():
            step.is_handled = step.status != "open"
        task.steps |= steps
        for name, step in steps.items():
            if child := task.earlier.pop(name, None):
                step.task = child
                self._retry(child, None)
                child.resumed_with = set(child.steps.values()) if child.has_steps else None
        self.tasks |= {step.task.id: step.task for step in steps.values() if step.task}

    def stop_at(self, task, steps):
        """Stop a task if a child of these new steps cannot go on. Return whether one cannot."""
        earlier = {name: task.earlier[name] for name in steps if name in task.earlier}
        for name in [name for name, e in earlier.items() if e.is_deleted and e.may_be_replaced]:
            del earlier[name], task.earlier[name]
        stuck = {name: each for name, each in earlier.items() if each.is_stuck or each.is_deleted}
        waiting = tuple(name for name, step in task.open_steps().items() if step.kind == "child")
        siblings = {name: step for name, step in steps.items() if step.task and name not in stuck}
        if stuck and siblings:
            self.add(task, siblings)
            task.status = "pending"
            return True
        for name in stuck:
            step = task.steps[name] = Step("child", "failed", task=task.earlier.pop(name))
            step.has_stake, step.is_stop, step.is_hidden = True, True, bool(waiting)
        if stuck and waiting:
            task.status, task.until = "blocked", (waiting,)
        elif stuck:
            self.end(task, "failed")
            task.is_stuck = True
        return bool(stuck)

    def lease(self, task):
        task.status, task.has_run = "processing", True
        self._hide(task)

    def abandon(self, task, names):
        for name in names:
            step = task.steps[name]
            if not (self.is_third and step.task):
                step.status = "cancelled"
            if step.task:
                step.is_retried = False
                self.cancel(step.task)

    def suspend(self, task, until):
        task.has_steps, task.status, task.until = True, "blocked", until

    def restart(self, task, read):
        self._note_children(task)
        self._stop_steps(task)
        names = {step: f"signal:go#{n}" for n, step in enumerate(task.signals()[read:], start=1)}
        kept = [
            pair for pair in task.steps.items() if pair[1] in names or pair[1].kind == "dependency"
        ]
        task.steps = {names.get(step, name): step for name, step in kept}
        task.has_steps, task.status = True, "pending"
        task.earlier, task.resumed_with, task.has_restarted = {}, None, True

    def interrupt(self, task):
        """End a run without an outcome."""
        task.status = "cancelled" if task.is_asked_to_stop and not task.has_steps else "pending"

    def end(self, task, status, result=None):
        task.status, task.result = status, result
        self._stop_steps(task)
        has_reacted = "cancel" in task.steps
        if status == "failed":
            has_reacted = any(step.status == "failed" for step in task.steps.values())
        task.is_stuck = has_reacted and task.resumed_with == set(task.steps.values())

    def cancel(self, task):
        if task.status in ENDED or task.is_asked_to_stop:
            return
        if not task.has_steps and task.status != "processing":
            self.end(task, "cancelled")
            return
        task.is_asked_to_stop = True
        if task.has_steps:
            task.steps["cancel"] = Step("cancel", "completed")
            self._stop_steps(task)
            task.until = (tuple(task.open_steps()),)

    def force(self, task):
        current = [*task.earlier.values(), *(step.task for step in task.steps.values())]
        for child in self.tasks.values():
            is_known = child in current or child in task.former_children
            if child.parent is task and is_known and not child.is_deleted:
                self.force(child)
        if task.status not in ENDED:
            self.end(task, "cancelled")

    def delete(self, task):
        if task.status != "processing":
            task.is_deleted = True
            self.end(task, "cancelled")

    def retry(self, task, start):
        if not task.parent and task.status in {"failed", "cancelled"}:
            self._retry(task, start)

    def retry_child(self, task, start, steps_of):
        """This has no order of endings, so *steps_of* says which cancelled sleeps stay."""
        child, has_ended = task, True
        while has_ended and (parent := child.parent):
            ((name, step),) = [pair for pair in parent.steps.items() if pair[1].task is child]
            assert not step.is_handled
            assert parent.status not in {"completed", "cancelled"}
            step.status, step.is_retried = "open", True
            step.is_hidden = step.is_stop = child.is_stuck = False
            child.resumed_with = None
            for lost in parent.steps.keys() - steps_of(parent.id):
                assert parent.steps.pop(lost).status == "cancelled"
                self._note_children(parent)
            has_ended = parent.status == "failed"
            self._await_again(parent, name)
            child = parent
        self._retry(task, start)

    def _await_again(self, task, name):
        awaited = [e for names in task.until for e in names if e != name and not task.has_ended(e)]
        first = task.steps.get(awaited[0]) if awaited and len(task.until) == 1 else None
        if task.status == "failed":
            task.status, task.until, task.is_stuck = "blocked", ((name,),), False
            for step in [each for each in task.steps.values() if each.is_stop]:
                step.is_hidden, step.task.is_stuck = True, False
        elif task.status == "blocked" and first and first.is_retried:
            task.until = ((*awaited, name),)
        elif all(step.kind != "dependency" for step in task.open_steps().values()):
            task.status = "pending"

    def _retry(self, task, start):
        for child in task.earlier.values():
            child.is_stuck = False
        task.is_stuck = False
        names = list(task.steps)
        later = names[names.index(start) :] if start else []
        for name in names:
            step = task.steps[name]
            is_setback = step.status != "completed" or step.kind == "cancel"
            if step.kind != "signal" and (name in later or (is_setback and not step.is_handled)):
                if self.is_third and step.kind == "child" and name not in later:
                    step.is_hidden = True
                    continue
                del task.steps[name]
                self._note_children(task)
        for child in self._hide(task):
            child.is_stuck = False
        task.is_asked_to_stop = "cancel" in task.steps
        self._begin(task)

    def settle(self, now_ms):
        while any(self._advance(task, now_ms) for task in self.tasks.values()):
            pass

    def _hide(self, task):
        """Discard the hidden steps that have ended, and return their children."""
        hidden = {
            name: step
            for name, step in task.steps.items()
            if step.is_hidden and step.status in {"failed", "cancelled"}
        }
        for name, step in hidden.items():
            del task.steps[name]
            self._note_children(task)
            if step.has_stake or step.has_run:
                task.earlier[name], step.task.may_be_replaced = step.task, not step.has_stake
        return [step.task for step in hidden.values()]

    def _note_children(self, task):
        children = [each for each in self.tasks.values() if each.parent is task]
        task.former_children = tuple(each for each in children if each.status not in ENDED)

    def _begin(self, task):
        for each in task.dependencies:
            task.steps.setdefault(f"dependency:{each.id}", Step("dependency", task=each))
        task.status, task.until = "blocked", (tuple(task.open_steps()),)

    def _stop_steps(self, task):
        for step in task.open_steps().values():
            if step.kind == "child":
                step.is_retried = False
                self.cancel(step.task)
            else:
                step.status = "cancelled"

    def _advance(self, task, now_ms):
        before = task.status, len(task.open_steps())
        is_doomed = False
        for step in task.open_steps().values():
            if step.task and step.task.status in ENDED:
                step.status, step.result = step.task.status, step.task.result
                if self.is_third and step.kind == "child" and step.status != "completed":
                    step.has_stake |= step.task.has_steps_to_lose()
                    step.has_run = step.task.has_run
                    step.is_hidden |= step.task.is_stuck
                    if step.is_hidden and task.status == "processing":
                        task.status = "pending"
                        self._hide(task)
                is_doomed |= step.kind == "dependency" and step.status != "completed"
            elif step.kind == "sleep" and step.until_ms <= now_ms:
                step.status = "completed"
        if is_doomed and not task.runs_anyway:
            self.end(task, "cancelled")
        if task.status == "blocked" and any(all(map(task.has_ended, each)) for each in task.until):
            task.status = "pending"
        return before != (task.status, len(task.open_steps()))
