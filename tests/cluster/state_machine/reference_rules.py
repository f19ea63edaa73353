"""The rules of the model in `reference.py`: due actions, scheduling and changes of status."""

from __future__ import annotations

from quorate.base.values.new_task import NO_EXTRAS
from quorate.cluster.state_machine.records.error_patterns import pattern_of
from tests.cluster.state_machine import reference_scheduler as rule
from tests.cluster.state_machine.reference_records import ENDED, WAITING, load_of
from tests.cluster.state_machine.reference_suspects import Suspects, held_of

HOUR_MS = 3_600_000


class Rules(Suspects):
    """The state changes that the model makes on its own, such as timeouts and scheduling."""

    def do_what_is_due(self):
        if self.is_held:
            self.go_on_with_operations()
            return
        self.end_what_runs_too_long()
        self.lose_who_is_silent()
        while self.evicted and self.evicted[:1] == self.first_ended():
            self.remove(self.tasks[self.evicted.pop(0)])
        self.go_on_with_operations()
        while self.ring_one_timer():
            pass
        self.operations = {
            operation.id: operation
            for operation in self.operations.values()
            if operation.finished_ms + HOUR_MS > self.cluster_ms
        }
        self.keys = [k for k in self.keys if k.created_ms + self.key_retention_ms > self.wall_ms]
        if self.version >= 4:
            self.end_reservations()
        self.match()
        (self.place_suspects if self.version >= 4 else self.isolate)()
        self.match()

    def end_what_runs_too_long(self):
        running = [task for task in self.tasks.values() if task.status == "processing"]
        running = [task for task in running if task.start_ms is not None]
        limited = [task for task in running if task.spec.policy.timeout_ms is not None]
        begun = [(max(task.start_ms, self.unheld_ms), task) for task in limited]
        due = [(ms + task.spec.policy.timeout_ms, task.number, task) for ms, task in begun]
        for due_ms, _, task in sorted(due):
            if due_ms > self.cluster_ms or self.is_overdue(task):
                continue
            worker = next(each for each in self.workers.values() if task in each.held.values())
            if self.version >= 3 and worker.deadline_ms <= task.leased_ms + self.lease_ms:
                worker.is_silent = True
            if self.version >= 11:
                task.overdue = task.token, self.unheld_ms
                self.tell_of(task, "overdue")
            else:
                self.time_out(task)

    def is_overdue(self, task):
        return task.overdue == (task.token, self.unheld_ms)

    def time_out(self, task):
        is_suspect = task.is_suspect
        worker = self.take_back(task)
        if self.version >= 3:
            worker.processed += 1
        self.avoid(task, worker)
        self.fail_attempt(task, "timeout", worker, may_retry=True)
        task.is_suspect = is_suspect

    def lose_who_is_silent(self):
        for worker in sorted(self.workers.values(), key=lambda worker: worker.heard):
            if worker.status == "lost":
                if worker.deadline_ms <= self.cluster_ms:
                    del self.workers[worker.id]
            elif max(worker.deadline_ms, self.grace_ms) > self.cluster_ms:
                continue
            elif self.version >= 3 and any(
                task.leased_ms + self.lease_ms > self.cluster_ms for task in worker.held.values()
            ):
                worker.is_silent = True
                self.give_time(worker)
            else:
                worker.status = "lost"
                worker.is_reserved = False
                self.tell("worker_lost", worker.id)
                is_alone = len(worker.held) == 1
                if self.version >= 4 and not worker.is_stopping:
                    self.blame(worker)
                blamed = 0 if worker.is_stopping else worker.slots
                for task in reversed(list(worker.held.values())[blamed:]):
                    self.give_back(task)
                    task.late = task.token if task.status == "pending" else None
                self.charge(worker, is_alone)
                for task in list(worker.held.values()):
                    self.lose_delivery(task)
                worker.deadline_ms = self.cluster_ms + HOUR_MS

    def charge(self, worker, is_alone):
        """In version 3, a task is blamed for a lost worker only if it ran there alone."""
        if self.version == 3:
            for task in worker.held.values():
                task.killed = task.killed * task.is_suspect + is_alone
                task.is_suspect = True

    def lose_delivery(self, task):
        if task.is_once:
            self.give_back(task)
            task.late = task.token if task.status == "pending" else None
            return
        if self.version >= 4:
            self.rerun_or_fail(task)
            return
        if self.version >= 3:
            self.lose_suspect(task)
            return
        task.killed += 1
        if task.killed < 3 or task.is_to_cancel:
            self.give_back(task)
            task.late = task.token if task.status == "pending" else None
            return
        self.take_back(task)
        task.error = "its worker was lost 3 times in a row"
        self.finish(task, "failed")

    def lose_suspect(self, task):
        if task.killed >= 3 and not task.is_to_cancel:
            self.take_back(task)
            task.error = "the worker was lost 3 times while it ran only this task"
            self.finish(task, "failed")
            task.is_suspect = True
            return
        if task.killed and not task.is_to_cancel:
            task.came = self.moment()
        self.give_back(task)
        if task.status == "pending":
            task.late = task.token
            task.error = {
                0: "the worker was lost while it ran this task and others: the task runs alone "
                "next",
                1: "the worker was lost once while it ran only this task: the task runs alone "
                "again",
                2: "the worker was lost 2 times while it ran only this task: the task runs "
                "alone again",
            }[task.killed]

    def isolate(self):
        """Give each task that may have crashed a worker an idle worker, or reserve a busy one."""
        for task in self.suspects():
            serving = self.serving(task)
            free = [worker for worker in serving if self.is_free(worker)]
            if not self.has_place(serving):
                continue
            if free:
                best = min(
                    free, key=lambda each: (not each.is_reserved, each.newest_token, each.number)
                )
                best.is_reserved = True
                self.lease(task, best)
            elif not any(is_getting_free(each) for each in serving):
                busy = [each for each in serving if each.held and not each.is_reserved]
                busy = [each for each in busy if not each.is_silent and each.blocked < each.slots]
                for worker in sorted(busy, key=held_of)[:1]:
                    worker.is_reserved = True
        awaited = [self.serving(task) for task in self.suspects()]
        awaited = [worker for serving in awaited if self.has_place(serving) for worker in serving]
        for worker in self.workers.values():
            if worker not in awaited and not runs_one(worker):
                worker.is_reserved = False

    def suspects(self):
        """The pending, unpaused tasks that may have crashed a worker, in scheduling order."""
        waiting = [task for task in self.tasks.values() if task.status == "pending"]
        waiting = [task for task in waiting if task.spec.queue not in self.paused]
        return sorted((task for task in waiting if task.is_suspect), key=lambda task: task.sort_key)

    def serving(self, task):
        active = [worker for worker in self.workers.values() if worker.status == "active"]
        active = [worker for worker in active if worker.node not in self.suspended]
        return [worker for worker in active if worker.serves(task)]

    def has_place(self, serving):
        return sum(map(runs_one, serving)) < max(1, len(serving) // 2)

    def is_free(self, worker):
        return worker.free_slots() > 0 and not worker.held

    def first_ended(self):
        """A list with the id of the next task to evict, if any. Dead letters go last, or never."""
        ended = [task for task in self.tasks.values() if task.status in ENDED]
        ended = [task for task in ended if task.status != "failed" or self.version < 11]
        ended.sort(key=lambda task: (task.status == "failed", task.came))
        return [task.new.id for task in ended[:1]]

    def go_on_with_operations(self):
        for operation in self.operations.values():
            if operation.finished_ms is not None or operation.is_held:
                continue
            kind = operation.meaning[0]
            for task, came in operation.meant:
                if self.tasks.get(task.new.id) is not task:
                    continue
                if kind == "purge" and task.status in WAITING:
                    self.delete(task)
                elif kind == "retry_dead" and (task.status, task.came) == ("failed", came):
                    self.begin_anew(task)
                elif kind not in ("retry", "cancel", "delete") or not self.act(
                    kind, task, came, operation.meaning[3]
                ):
                    continue
                operation.done += 1
            operation.total = max(operation.total, operation.done)
            operation.finished_ms = self.cluster_ms

    def act(self, kind, task, came, wanted):
        """Apply the action *kind* to *task*, and return whether it was applied.

        The task must match the filter *wanted*, and its status must allow the action.
        """
        is_same = task.status not in ENDED or task.came == came
        if not is_same or not matches(task, wanted, self.offset_ms):
            return False
        if kind == "retry" and task.status in ("failed", "cancelled", "expired"):
            self.begin_anew(task)
        elif kind == "cancel" and task.status in WAITING:
            self.finish(task, "cancelled")
        elif kind == "cancel" and task.status == "processing" and not task.is_to_cancel:
            task.is_to_cancel = True
            self.tell_of(task, "cancel_requested")
        elif kind == "delete" and task.status != "processing":
            self.delete(task)
        else:
            return False
        return True

    def ring_one_timer(self):
        due = [(self.due_ms(task), task.number, task) for task in self.tasks.values()]
        due = [each for each in due if each[0] is not None and each[0] <= self.wall_ms]
        if not due:
            return False
        task = min(due)[2]
        if task.is_dated and task.status == "scheduled" and task.expires_ms is not None:
            task.expires_ms = self.due_ms(task) + task.spec.policy.ttl_ms
        if task.status in ENDED:
            self.remove(task)
        elif self.is_expired(task):
            self.expire(task)
        else:
            self.make_ready(task)
        return True

    def expire(self, task):
        is_waiting = task.status == "pending" and self.others_for(task)
        self.finish(task, "failed" if is_waiting else "expired")

    def others_for(self, task):
        """The workers that may run a last attempt, if all others have failed on one worker."""
        is_last = task.attempts + 1 == task.spec.policy.max_attempts
        return [
            each.id
            for each in self.workers.values()
            if is_last and len(task.attempts_failed_on) == 1
            if each.status == "active" and each.serves(task) and each not in task.unstarted_by
            if each.id not in task.attempts_failed_on
        ]

    def may_run(self, task, worker_ids):
        return not (others := self.others_for(task)) or bool(set(others) & set(worker_ids))

    def due_ms(self, task):
        expires = [] if task.expires_ms is None else [task.expires_ms]
        return {
            "scheduled": lambda: task.run_at_ms - (self.offset_ms if task.is_dated else 0),
            "pending": lambda: min(expires, default=None),
            "retrying": lambda: min([task.retry_ms, *expires]),
            "processing": lambda: None,
            "failed": lambda: None,
        }.get(task.status, lambda: task.finished_ms + task.spec.policy.retention_ms)()

    def match(self):
        """Lease tasks in order, each to the least loaded worker that serves it."""
        self.suspended = [node for node in self.suspended if self.is_served_by(node)]
        while not self.is_held and (found := self.next_pair()) is not None:
            task, worker = found
            if self.is_expired(task):
                self.expire(task)
            else:
                self.lease(self.suspect_before(task, worker) or task, worker)

    def next_pair(self):
        """This model has no limits, keys or tenants: see `scheduling/test_rule.py`."""
        workers = [
            rule.Worker(each.id, each.queues, each.types, each.tags, True, load_of(each))
            for each in self.workers.values()
            if each.free_slots() > 0 and not each.is_reserved and each.node not in self.suspended
        ]
        tasks = [
            rule.Task(
                id=task.new.id,
                queue=task.spec.queue,
                type=task.spec.type,
                priority=task.spec.priority,
                place=task.sort_key,
                requires=task.spec.requires,
                avoids=[each.id for each in self.workers.values() if each in task.unstarted_by],
                failed_on=[each.id for each in self.workers.values() if each in task.failed_on],
                needs_one_of=self.others_for(task),
            )
            for task in (self.tasks.values() if workers else ())
            if task.status == "pending" and not task.is_suspect and not self.lacks_limit(task)
            if self.may_run(task, [each.id for each in workers])
        ]
        found = rule.next_lease(rule.Cluster(tasks, workers, paused_queues=self.paused))
        return found and (self.tasks[found[0].id], self.workers[found[1].id])

    def lacks_limit(self, task):
        return bool(task.spec.limits) and self.version >= 11

    def lease_ahead(self):
        while self.reporting:
            self.reporting = [worker for worker in self.reporting if self.serve_ahead(worker)]

    def serve_ahead(self, worker):
        pending = [task for task in self.tasks.values() if task.status == "pending"]
        pending = [task for task in pending if task.spec.queue not in self.paused]
        pending = [task for task in pending if not self.lacks_limit(task)]
        pending = [task for task in pending if worker in self.serving(task) and not task.is_suspect]
        pending = [task for task in pending if self.may_run(task, [worker.id])]
        slots = min(worker.slots - worker.blocked, worker.asked)
        if self.is_held or not pending or not slots or worker.is_reserved or worker.is_silent:
            return False
        task = min(pending, key=lambda task: task.sort_key)
        expires = task.expires_ms is not None and task.expires_ms <= self.wall_ms + 1_000
        if expires or task.late or task.unstarted_by or task.spec.policy.timeout_ms is not None:
            return False
        if self.suspect_before(task, worker) or self.others_for(task) or task.is_once:
            return False
        if len(worker.held) >= slots + worker.ahead.get(task.spec.type, 0):
            return False
        self.lease(task, worker)
        return True

    def may_take(self, worker, task):
        is_suspended = worker.node in self.suspended
        is_open = worker.free_slots() > 0 and not worker.is_reserved
        return is_open and worker.serves(task) and not is_suspended

    def lease(self, task, worker):
        self.newest_token += 1
        task.status = "processing"
        task.worker_id = worker.id
        task.token = worker.newest_token = self.newest_token
        # No worker of this model has a code version.
        task.was_cut_off |= bool(task.losses) and self.version >= 6
        task.was_cut_off |= task.late is not None and self.version >= 9
        task.late = None
        task.leased_ms = self.cluster_ms
        task.start_ms = None if task.is_once and worker.reports_starts else self.cluster_ms
        task.started_ms = self.wall_ms
        task.deliveries += 1
        if self.version < 2:
            task.progress = (None, None)
        worker.held[task.token] = task
        worker.wanted -= 1
        self.tell_of(task, "leased")
        self.grants.append((task.new.id, worker.id, task.token))

    # Changes of status.

    def make_ready(self, task):
        task.status = "pending"
        task.came = self.moment()
        task.retry_ms = None
        self.tell_of(task, "ready")

    def begin_anew(self, task):
        task.attempts, task.cut_off = 0, None
        task.forget_losses()
        task.unstarted_by = []
        task.is_to_cancel = False
        if self.version < 13:
            task.progress = (None, None)
        task.sent = {}
        task.worker_id = task.error = task.started_ms = task.finished_ms = None
        if task.spec.policy.ttl_ms is not None:
            task.expires_ms = self.wall_ms + task.spec.policy.ttl_ms
        self.make_ready(task)

    def take_back(self, task):
        worker = self.workers[task.worker_id]
        del worker.held[task.token]
        if task.is_suspect:
            worker.is_reserved = False
        return worker

    def give_back(self, task, why="worker lost"):
        self.take_back(task)
        if task.is_to_cancel:
            self.finish(task, "cancelled")
            return
        if task.is_once and task.start_ms is not None:
            task.error = (
                f"the task was cut off after its start ({why}), and max_attempts=1 allows no second"
                " start: check whether it has had its effect before you resume it"
            )
            self.finish(task, "failed")
            task.cut_off = task.token
            return
        task.status = "pending"
        task.worker_id = task.started_ms = None
        self.tell_of(task, "released")

    def end_run(self, task, token):
        task.accepted = token
        if task.status == "processing":
            worker = self.take_back(task)
            worker.processed += 1
            if worker.ahead and worker not in self.reporting:
                self.reporting.append(worker)
            if self.version >= 3:
                self.hear(worker)

    def avoid(self, task, worker):
        if worker is not None and self.version >= 10:
            task.failed_on = [*(each for each in task.failed_on if each is not worker), worker][-3:]

    def fail_attempt(self, task, error, worker, *, may_retry):
        task.forget_losses()
        task.error = error
        if task.is_to_cancel:
            self.finish(task, "cancelled")
            return
        task.attempts += 1
        if worker is not None and self.version >= 12:
            task.attempts_failed_on.add(worker.id)
        if worker is not None and self.version >= 3:
            worker.failed += 1
        task.unstarted_by = []
        if not may_retry or task.attempts >= task.spec.policy.max_attempts:
            self.finish(task, "failed")
            return
        backoff = task.spec.policy.backoff  # The delay doubles and has no jitter.
        self.retry_after(task, backoff.initial_ms * 2 ** (task.attempts - 1))

    def fail_unstarted(self, task, error, worker):
        """Retry a task that could not start, for up to ten minutes, without using its attempts."""
        task.forget_losses()
        task.error = error
        if task.is_to_cancel:
            self.finish(task, "cancelled")
            return
        task.unstarted_by.append(worker)
        times = len(task.unstarted_by)
        if times == 16:
            self.finish(task, "failed")
        else:
            self.retry_after(task, min(1_000 * 2 ** (times - 1), 60_000))

    def snooze(self, task):
        """Run a task again later, as if this run had not happened."""
        task.forget_losses()
        if task.is_to_cancel:
            self.finish(task, "cancelled")
            return
        task.unstarted_by = []
        self.retry_after(task, task.spec.policy.backoff.initial_ms * 2**task.attempts, "snoozed")

    def retry_after(self, task, ms, kind="retrying"):
        task.status = "retrying"
        task.late = task.worker_id = None
        task.retry_ms = self.wall_ms + ms
        task.is_suspect = False
        self.tell_of(task, kind)

    def finish(self, task, status):
        task.status = status
        task.late = task.retry_ms = task.cut_off = None
        task.finished_ms = self.wall_ms
        task.failed_on, task.attempts_failed_on = [], set()
        task.is_suspect, task.dropped = False, []
        task.came = self.moment()
        self.tell_of(task, status)

    def delete(self, task):
        self.remove(task)
        if self.version >= 11 and task.status != "completed":
            self.deleted_ms[task.new.id] = self.wall_ms

    def remove(self, task):
        self.deleted_ms.pop(task.new.id, None)
        del self.tasks[task.new.id]
        self.tell_of(task, "removed")


def runs_one(worker):
    """Whether the worker runs a task that is suspected of having crashed a worker."""
    return any(task.is_suspect for task in worker.held.values())


def is_getting_free(worker):
    """Whether a busy worker is being drained so that it can run a suspect task alone."""
    is_busy = worker.held and not runs_one(worker) and worker.blocked < worker.slots
    return worker.is_reserved and is_busy


def matches(task, wanted, offset_ms):
    """Whether the task matches a filter. The times of the filter are calendar times."""
    texts = [task.new.payload.decode(), (task.result[0] or b"").decode(), task.error or ""]
    meta = (task.new.extras or NO_EXTRAS).meta or task.spec.meta
    return (
        wanted.status in (None, task.status)
        and wanted.queue in (None, task.spec.queue)
        and wanted.type in (None, task.spec.type)
        and wanted.worker_id in (None, task.worker_id)
        # The model has no schedules, and its workers state no version of their code.
        and (wanted.code_version, wanted.schedule) == (None, None)
        and (wanted.tenant, wanted.key) == (None, None)  # The model has no tenants or keys.
        and wanted.origin in (None, (task.new.extras or NO_EXTRAS).origin)
        and is_within(task.created_ms, offset_ms, wanted.created_from_ms, wanted.created_before_ms)
        and is_within(
            task.finished_ms, offset_ms, wanted.finished_from_ms, wanted.finished_before_ms
        )
        and all(pair in meta for pair in wanted.meta)
        and (wanted.text is None or any(wanted.text in text for text in texts))
        and (wanted.error is None or has_error(task, wanted.error.pattern))
    )


def has_error(task, pattern):
    return task.error is not None and pattern_of(task.error) == pattern


def is_within(wall_ms, offset_ms, earliest_ms, end_ms):
    """Whether *wall_ms* is in the period. None matches only if the period has no bounds."""
    if wall_ms is None:
        return earliest_ms is end_ms is None
    date_ms = wall_ms + offset_ms
    is_late_enough = earliest_ms is None or date_ms >= earliest_ms
    return is_late_enough and (end_ms is None or date_ms < end_ms)
