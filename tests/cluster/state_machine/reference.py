"""A simple model of the state machine: a few lists, searched in full every time.

It uses the same commands, replies and statuses, but none of the implementation: no sub-queues,
worker groups, timers or limits per entry. It is slow, but easy to verify. It does not count bytes:
the caller says when the memory quota is exceeded, and the model checks what follows.
"""

from __future__ import annotations

from quorate.base.values.new_task import LEFT_OUT_BITS
from quorate.cluster.state_machine.commands import Noted, Refusal, Ticked
from quorate.cluster.state_machine.model import HeldLease
from quorate.cluster.state_machine.operations.commands import Started
from quorate.cluster.state_machine.scheduling.commands import (
    Draining,
    Left,
    Offered,
    PauseChanged,
    Registered,
    Renewed,
)
from quorate.cluster.state_machine.tasks.commands import (
    Accepted,
    BatchCompleted,
    Complete,
    Removed,
    Submitted,
    SubmittedTask,
)
from tests.cluster.state_machine.reference_records import (
    WAITING,
    KnownKey,
    KnownOperation,
    KnownTask,
    KnownWorker,
    ids_of,
    kind_of,
    repeats,
    run_at_of,
)
from tests.cluster.state_machine.reference_rules import Rules


class Reference(Rules):
    """The commands: the effect and the reply of each."""

    def entry(self, commands, cluster_ms, wall_ms, *, refused, evicted):
        """The replies to an entry's commands. A refusal is represented by its code.

        *refused* says which commands exceeded the memory quota, *evicted* which tasks were evicted,
        in order.
        """
        self.cluster_ms = max(self.cluster_ms, cluster_ms)
        self.wall_ms = max(self.wall_ms, wall_ms)
        self.events, self.grants = [], []
        self.evicted = list(evicted)
        replies = [self.do(*each) for each in zip(commands, refused, strict=True)]
        self.do_what_is_due()
        self.lease_ahead()
        assert not self.evicted, "evicted, though others ended before them"
        return replies

    def do(self, command, is_refused):
        self.is_refused = is_refused
        assert self.is_bounded or not is_refused
        reply = getattr(self, command.op)(command)
        if command.op != "end_maintenance":  # What has become due goes before the next lease.
            self.match()
        return reply

    def submit(self, command):
        if any(new.spec.type in self.refused_types for new in command.tasks):
            return Refusal.TYPE_REFUSED
        if self.is_held:
            return Refusal.IN_MAINTENANCE
        unnamed = {self.queue_of(new) for new in command.tasks if new.spec.left_out & 1}
        if command.visible and not unnamed.issubset(command.visible):
            return Refusal.FORBIDDEN
        if command.visible and any(self.takes_hidden(n, command.visible) for n in command.tasks):
            return Refusal.FORBIDDEN
        visible = command.visible and [*command.visible, *map(self.queue_of, command.tasks)]
        refusal = self.refusal_of(command.tasks, visible)
        if refusal is not None:
            return refusal
        taken = []
        for new in command.tasks:
            key = new.idempotency
            if key is not None and (used := self.uses_of(key, visible)):
                task_id = [used[0], *(each for each in used if each.body == key.body)][-1].task_id
                task = self.tasks.get(task_id)
                is_hidden = task and visible and task.spec.queue not in visible
                taken.append((task_id, None if is_hidden else task, True))
                continue
            is_known = new.id in self.tasks
            task = self.tasks.get(new.id) or self.take_in(new)
            if key is not None:
                queue = task.spec.queue if self.version >= 4 else None
                self.keys.append(KnownKey(*key, new.id, self.wall_ms, queue))
            taken.append((new.id, task, is_known))
        self.match()
        return Submitted(tuple(SubmittedTask(i, t and t.status, known) for i, t, known in taken))

    def queue_of(self, new):
        return kind_of(new, self.options.get(new.spec.type)).queue

    def takes_hidden(self, new, visible):
        """Whether a task outside its type's queue gets a `notify` or `meta` of other queues."""
        options = self.options.get(new.spec.type)
        if self.version < 5 or not options or self.queue_of(new) == (options.queue or "default"):
            return False
        is_told = False
        if (notify := options.notify) and notify.on:
            told = self.options.get(notify.type)
            is_told = (notify.queue or (told and told.queue) or "default") not in visible
        is_foreign = is_told or options.queue not in (None, *visible)
        return (is_told and new.spec.left_out & LEFT_OUT_BITS["notify"]) or (
            is_foreign and options.meta and new.spec.left_out & LEFT_OUT_BITS["meta"]
        )

    def uses_of(self, key, visible):
        """The earlier uses of an idempotency key that a submitter may see."""

        def is_seen(use):
            task = self.tasks.get(use.task_id)
            queue = use.queue or (task and task.spec.queue)
            return not visible or (queue in visible if queue else use.body == key.body)

        return [use for use in self.keys if use.key == key.key and is_seen(use)]

    def is_of_deleted(self, key, visible):
        use = [each for each in self.uses_of(key, visible) if each.body == key.body][-1]
        was_deleted = self.deleted_ms.get(use.task_id, -1) >= use.created_ms
        return was_deleted and use.task_id not in self.tasks

    def refusal_of(self, tasks, visible):
        keys = {}
        firsts = {task.new.id: task.new for task in self.tasks.values()}
        for new in tasks:
            if new.idempotency is not None:
                key, digest = new.idempotency
                used = [use.body for use in self.uses_of(new.idempotency, visible)]
                if earlier := used or keys.get(key):
                    if digest not in earlier and not self.repeats_task_of_key(new, visible):
                        return Refusal.IDEMPOTENCY_CONFLICT
                    if digest in used and self.is_of_deleted(new.idempotency, visible):
                        return Refusal.TASK_DELETED
                    continue
                keys[key] = [digest]
            known = self.tasks.get(new.id)
            created_ms = known.created_ms if known else self.wall_ms
            is_hidden = known and visible and known.spec.queue not in visible
            if not repeats(new, firsts.setdefault(new.id, new), created_ms) or is_hidden:
                return Refusal.ID_CONFLICT
        is_more = keys or len(firsts) > len(self.tasks)
        return Refusal.CLUSTER_FULL if is_more and self.is_refused else None

    def repeats_task_of_key(self, new, visible):
        uses = self.uses_of(new.idempotency, visible)
        task = self.tasks.get(uses[0].task_id) if uses else None
        if new.spec.implicit is None or not task or (visible and task.spec.queue not in visible):
            return False
        return repeats(new, task.new, task.created_ms)

    def set_key_retention(self, command):
        is_news = self.version >= 4 and command.retention_ms != self.key_retention_ms
        if is_news:
            self.key_retention_ms = command.retention_ms
        return Noted(is_news)

    def take_in(self, new):
        run_at_ms = run_at_of(new, self.wall_ms)
        is_date = new.run_at_ms is not None
        offset_ms = self.offset_ms if is_date else 0
        is_early = run_at_ms is not None and run_at_ms - offset_ms > self.wall_ms
        is_dated = is_early and is_date and self.version >= 3
        begins_ms = (run_at_ms or 0) - (offset_ms if is_dated or self.version >= 4 else 0)
        spec = kind_of(new, self.options.get(new.spec.type))
        ttl_ms = spec.policy.ttl_ms
        task = KnownTask(
            new=new,
            spec=spec,
            status="scheduled" if is_early else "pending",
            number=self.next(),
            created_ms=self.wall_ms,
            run_at_ms=run_at_ms,
            expires_ms=None if ttl_ms is None else max(self.wall_ms, begins_ms) + ttl_ms,
            is_dated=is_dated,
            came=0 if is_early else self.moment(),
        )
        says = self.options.get(spec.type) if new.spec.left_out & 4 else new.spec.policy
        task.is_once = self.version >= 12 and says is not None and says.max_attempts == 1
        self.tasks[new.id] = task
        self.tell_of(task, "submitted")
        return task

    def register(self, command):
        worker = self.workers.get(command.worker_id)
        if worker is None:
            worker = self.workers[command.worker_id] = KnownWorker(
                id=command.worker_id,
                queues=command.queues,
                types=command.types,
                tags=command.tags,
                slots=command.slots,
                node=command.node,
                number=self.next(),
                has_child_processes=command.has_child_processes and self.version >= 4,
            )
            self.hear(worker)
            self.tell("worker_joined", worker.id)
        worker.reports_starts |= command.reports_starts
        return Refusal.WORKER_LOST if worker.status == "lost" else Registered(worker.id)

    def set_type_options(self, command):
        if self.version < 3:
            return Noted(is_news=False)
        before = dict(self.options)
        for type_ in command.types:
            self.options.pop(type_, None)
        self.options |= {options.type: options for options in command.options}
        return Noted(self.options != before)

    def offer(self, command):
        worker = self.session(command)
        if isinstance(worker, Refusal):
            return worker
        if command.epoch < worker.epoch:
            return Offered(())
        if command.epoch > worker.epoch:
            worker.epoch = command.epoch
            worker.epoch_token = self.newest_token
            worker.is_standing = command.is_standing
            worker.asked = command.slots
            worker.ahead = dict(command.ahead if command.is_standing and self.version >= 3 else ())
            open_slots = worker.slots - worker.blocked
            worker.wanted = min(open_slots - len(worker.held), command.slots)
            if self.version >= 3 and command.slots:
                self.hear(worker)
            self.match()
        leases = self.leases_of(worker, above=worker.epoch_token)
        if self.version >= 4:
            leases = [HeldLease(*each[:2], each.cancel_requested) for each in leases]
        return Offered(tuple(leases))

    def heartbeat(self, command):
        worker = self.session(command)
        if isinstance(worker, Refusal):
            return worker
        worker.node = command.node
        was_silent = worker.is_silent
        self.hear(worker)
        if not command.names_leases:
            return self.store_starts(worker, command.lease_tokens)
        worker.blocked = min(command.blocked_slots, worker.slots)
        worker.wanted = min(worker.wanted, worker.slots - worker.blocked - len(worker.held))
        for token in command.lease_tokens:
            if token in worker.held and self.is_overdue(worker.held[token]):
                self.time_out(worker.held[token])
        lost = tuple(token for token in command.lease_tokens if token not in worker.held)
        cancel = []
        is_working = worker.status == "active" and not was_silent and worker.blocked < worker.slots
        for place, (token, task) in enumerate(list(worker.held.items())):
            counts = self.version >= 10 and is_working and place < worker.slots
            drops = 0
            while counts and task.deliveries - drops - 1 in task.dropped:
                drops += 1
            age_ms = self.cluster_ms - task.leased_ms
            is_old = age_ms >= (self.lease_ms if drops else self.heartbeat_ms)
            is_old &= self.version < 11 or age_ms >= 3_000
            if is_old and token not in command.lease_tokens:
                task.dropped += [task.deliveries] if counts else []
                # No random history has ten such drops in a row.
                self.give_back(task, "not delivered")
            elif task.is_to_cancel:
                cancel.append(task.new.id)
        return Renewed(tuple(cancel), lost, worker.status == "draining")

    def store_starts(self, worker, tokens):
        held = [worker.held[token] for token in tokens if token in worker.held]
        for task in held:
            if task.start_ms is None and not task.is_to_cancel:
                task.start_ms = self.cluster_ms
        cancel = tuple(task.new.id for task in held if task.is_to_cancel)
        lost = tuple(token for token in tokens if token not in worker.held)
        return Renewed(cancel, lost, worker.status == "draining")

    def drain(self, command):
        worker = self.session(command)
        if isinstance(worker, Refusal):
            return worker
        if worker.status == "active":
            worker.status = "draining"
            worker.is_reserved = False
            self.tell("worker_draining", worker.id)
        worker.is_stopping |= command.is_stopping and self.version >= 9
        return Draining(ids_of(worker))

    def leave(self, command):
        worker = self.session(command)
        if isinstance(worker, Refusal):
            return worker
        self.tell("worker_left", worker.id)
        task_ids = ids_of(worker)
        for task in list(worker.held.values()):
            self.give_back(task, "worker left")
        del self.workers[worker.id]
        return Left(task_ids)

    def complete(self, command, *, may_be_late=True):
        task = self.tasks.get(command.task_id)
        if task is None:
            return Refusal.TASK_UNKNOWN
        if task.status == "completed" and task.accepted == command.lease_token:
            return Accepted(task.new.id, task.status, is_duplicate=True)
        is_late = may_be_late and task.cut_off == command.lease_token
        if not (is_late or self.is_open(task, command.lease_token)):
            return Refusal.LEASE_LOST
        self.end_run(task, command.lease_token)
        self.completed_ever += 1
        task.result = command.result, command.content_type
        task.error = None
        self.finish(task, "completed")
        return Accepted(task.new.id, "completed", is_duplicate=False)

    def complete_batch(self, command):
        singles = [Complete(*each, command.content_type) for each in command.results]
        replies = [(each.lease_token, self.complete(each, may_be_late=False)) for each in singles]
        refused = [token for token, reply in replies if isinstance(reply, Refusal)]
        return BatchCompleted(tuple(refused))

    def fail(self, command):
        """A task may name a limit, but none exists. `RetryPromises` is the model of pauses."""
        chosen_ms = command.retry_after_ms
        if self.version < 4 and (chosen_ms is not None or not command.counts or command.pause):
            return Refusal.UPGRADE_PENDING
        task = self.tasks.get(command.task_id)
        if task is None:
            return Refusal.TASK_UNKNOWN
        if task.status != "completed" and task.accepted == command.lease_token:
            return Accepted(task.new.id, task.status, is_duplicate=True)
        if not self.is_open(task, command.lease_token):
            return Refusal.LEASE_LOST
        if command.pause:
            is_named = command.pause in dict(task.spec.limits)
            return Refusal.LIMIT_UNKNOWN if is_named else Refusal.LIMIT_UNUSED
        worker = self.workers[task.worker_id] if task.status == "processing" else None
        self.end_run(task, command.lease_token)
        if not command.counts:
            self.snooze(task)
        elif command.started or self.version < 3:
            self.avoid(task, worker if chosen_ms is None else None)
            self.fail_attempt(task, command.error, worker, may_retry=command.retry)
        else:
            self.fail_unstarted(task, command.error, worker)
        if task.status == "retrying" and chosen_ms is not None:
            task.retry_ms = self.wall_ms + chosen_ms
        return Accepted(task.new.id, task.status, is_duplicate=False)

    def release(self, command):
        task = self.tasks.get(command.task_id)
        if task is None:
            return Refusal.TASK_UNKNOWN
        if not self.is_current(task, command.lease_token):
            return Refusal.LEASE_LOST
        if task.is_suspect or task.losses:
            task.error = None
        task.forget_losses()
        if task.is_suspect:
            self.workers[task.worker_id].is_reserved = False
            task.is_suspect = False
        if not command.started:
            task.start_ms = None
        self.give_back(task, "handed back")
        return Accepted(task.new.id, task.status, is_duplicate=False)

    def report(self, command):
        task = self.tasks.get(command.task_id)
        if task is None:
            return Refusal.TASK_UNKNOWN
        if not self.is_current(task, command.lease_token):
            return Refusal.LEASE_LOST
        told = command.progress, command.content_type
        is_duplicate = task.progress == told
        if not is_duplicate:
            if self.is_refused:
                return Refusal.CLUSTER_FULL
            task.progress = told
            self.tell_of(task, "progress")
        if self.version >= 3:
            self.hear(self.workers[task.worker_id])
        return Accepted(task.new.id, "processing", is_duplicate)

    def emit(self, command):
        """How many values are new. `output/test_output.py` has a model of which ones are kept."""
        if self.version < 4:
            return Refusal.UPGRADE_PENDING
        task = self.tasks.get(command.task_id)
        if task is None:
            return Refusal.TASK_UNKNOWN
        if not self.is_open(task, command.lease_token):
            return Refusal.LEASE_LOST
        sent = task.sent.setdefault((command.op, command.lease_token), {})
        last = max(sent, default=-1)
        new = {n: value for n, value in enumerate(command.values, command.offset) if n > last}
        sent.update(new)
        if new and command.op == "emit":
            self.tell_of(task, "output")
        return len(new)

    keep_logs = emit

    def cancel(self, command):
        task = self.tasks.get(command.task_id)
        if task is None:
            return Refusal.TASK_UNKNOWN
        if task.status == "failed" and self.version >= 11:
            self.finish(task, "cancelled")
            return Accepted(task.new.id, task.status, is_duplicate=False)
        if task.status in ("completed", "failed", "expired"):
            return Refusal.NOT_CANCELLABLE
        is_duplicate = task.status == "cancelled" or task.is_to_cancel
        if task.status in WAITING:
            self.finish(task, "cancelled")
        elif not is_duplicate:
            task.is_to_cancel = True
            self.tell_of(task, "cancel_requested")
        return Accepted(task.new.id, task.status, is_duplicate)

    def retry(self, command):
        task = self.tasks.get(command.task_id)
        if task is None:
            return Refusal.TASK_UNKNOWN
        if task.status not in ("failed", "cancelled", "expired"):
            return Refusal.NOT_RETRYABLE
        self.begin_anew(task)
        return Accepted(task.new.id, "pending", is_duplicate=False)

    def pause_queue(self, command):
        is_duplicate = command.queue in self.paused
        if not is_duplicate:
            self.paused.append(command.queue)
            self.tell("queue_paused", command.queue)
        return PauseChanged(command.queue, is_paused=True, is_duplicate=is_duplicate)

    def resume_queue(self, command):
        is_duplicate = command.queue not in self.paused
        if not is_duplicate:
            self.paused.remove(command.queue)
            self.tell("queue_resumed", command.queue)
        return PauseChanged(command.queue, is_paused=False, is_duplicate=is_duplicate)

    def purge_queue(self, command):
        there = [task for task in self.newest_first() if task.spec.queue == command.queue]
        waiting = sum(task.status in WAITING for task in there)
        return self.begin(command.operation_id, ("purge", command.queue, None), there, waiting)

    def retry_dead(self, command):
        dead = self.dead(command.queue, command.type)
        meaning = "retry_dead", command.queue, command.type
        return self.begin(command.operation_id, meaning, dead, len(dead))

    def act_on_tasks(self, command):
        if self.version < 3:
            return Refusal.UPGRADE_PENDING
        wanted = command.filter
        meaning = command.action, wanted.queue, wanted.type, wanted
        tasks = self.newest_first()
        if command.action == "retry":
            tasks.reverse()
        return self.begin(command.operation_id, meaning, tasks, 0)

    def begin(self, operation_id, meaning, tasks, total):
        known = self.operations.get(operation_id)
        if known is None:
            meant = [(task, task.came) for task in tasks]
            self.operations[operation_id] = KnownOperation(operation_id, meaning, meant, total)
        elif known.meaning != meaning:
            return Refusal.OPERATION_CONFLICT
        return Started(operation_id, is_duplicate=known is not None)

    def cancel_operation(self, command):
        operation = self.operations.get(command.operation_id)
        if operation is None:
            return Refusal.OPERATION_UNKNOWN
        is_news = operation.finished_ms is None
        if is_news:
            operation.finished_ms, operation.is_cancelled = self.cluster_ms, True
            operation.is_held = False
            self.tell("operation_cancelled", operation.meaning[1])
        return Noted(is_news)

    def begin_maintenance(self, _command):
        if self.is_held:
            return Noted(is_news=False)
        self.is_held = True
        for operation in self.operations.values():
            operation.is_held = operation.finished_ms is None
        self.tell("maintenance_began", None)
        return Noted(is_news=True)

    def end_maintenance(self, _command):
        if not self.is_held:
            return Noted(is_news=False)
        self.is_held, self.unheld_ms = False, self.cluster_ms
        self.grace_ms = max(self.grace_ms, self.cluster_ms + self.lease_ms)
        for operation in self.operations.values():
            operation.is_held = False
        for worker in self.workers.values():
            worker.is_silent |= worker.deadline_ms <= self.cluster_ms
        self.tell("maintenance_ended", None)
        return Noted(is_news=True)

    def refuse_type(self, command):
        is_news = command.type not in self.refused_types
        if is_news:
            self.refused_types.append(command.type)
            self.tell("type_refused", None)
        return Noted(is_news)

    def accept_type(self, command):
        is_news = command.type in self.refused_types
        if is_news:
            self.refused_types.remove(command.type)
            self.tell("type_accepted", None)
        return Noted(is_news)

    def remove_dead(self, command):
        task = self.tasks.get(command.task_id)
        if task is None:
            return Refusal.TASK_UNKNOWN
        if task.status != "failed":
            return Refusal.NOT_REMOVABLE
        self.delete(task)
        return Removed(task.new.id)

    def begin_term(self, command):
        longest_ms = max(self.lease_ms, command.lease_ms or 0)
        self.grace_ms = max(self.grace_ms, self.cluster_ms + longest_ms)
        self.lease_ms = command.lease_ms or self.lease_ms
        self.heartbeat_ms = command.heartbeat_ms or self.heartbeat_ms
        self.is_bounded = self.is_bounded or command.memory_bytes_max is not None
        self.tell("leader_changed", command.node)
        return Ticked

    def tick(self, _command):
        self.do_what_is_due()
        # Only the reply's type is compared. The amount of work depends on the implementation.
        return Ticked

    def suspend_node(self, command):
        is_news = command.node not in self.suspended and self.is_served_by(command.node)
        if is_news:
            self.suspended.append(command.node)
            self.tell("node_suspended", command.node)
        return Noted(is_news)

    def resume_node(self, command):
        is_news = command.node in self.suspended
        if is_news:
            self.suspended.remove(command.node)
            self.tell("node_resumed", command.node)
        return Noted(is_news)

    def set_calendar(self, command):
        is_news = command.offset_ms != self.offset_ms
        self.offset_ms = command.offset_ms
        return Noted(is_news)

    def raise_version(self, command):
        is_news = command.version > self.version
        if self.version < 4 <= command.version:
            self.adopt_suspects()
        self.version = max(self.version, command.version)
        return Noted(is_news)
