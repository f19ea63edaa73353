"""The rules of the model in `reference.py` for tasks that lose their workers, from version 4."""

from __future__ import annotations

from math import ceil

from tests.cluster.state_machine.reference_records import Known, load_of

NO_LIMIT = 1_000


class Suspects(Known):
    """Which task is blamed for a lost worker, and where it runs next."""

    def blame(self, worker):
        held = list(worker.held.values())
        running = [task for task in held[: worker.slots] if not task.is_once]
        for task in running:
            if not task.losses and not task.is_suspect:
                task.killed = 0
            task.losses += 1
            if task.witness_of in self.tasks:
                self.tasks[task.witness_of].killed_in_company = 0
            task.witness_of = None
        counted = [task for task in running if task.losses >= 5 or not worker.has_child_processes]
        accused = [task for task in counted if task.is_on_trial]
        suspects = [task for task in counted if task.is_suspect or task.losses >= 2]
        for task in suspects:
            together = min(len(suspects), task.suspects_max if task.is_suspect else NO_LIMIT)
            task.is_suspect = True
            task.suspects_max = ceil(together / 2) if together > 1 else 0
        if len(held) == 1 and counted:
            held[0].killed += 1
        elif accused:
            accused[0].killed_in_company += 1
            for task in held:
                if task is not accused[0]:
                    task.witness_of = accused[0].new.id
                if not task.is_suspect:
                    task.is_suspect, task.suspects_max = True, NO_LIMIT

    def rerun_or_fail(self, task):
        if max(task.killed, task.killed_in_company) >= 3 and not task.is_to_cancel:
            self.take_back(task)
            task.error = "the worker was lost 3 times while it ran " + (
                "only this task"
                if task.killed >= 3
                else "this task and no other that is suspected of crashing workers"
            )
            self.finish(task, "failed")
            task.is_suspect, task.suspects_max = True, 0
            return
        if task.is_on_trial:
            task.came = self.moment()
        self.give_back(task)
        if task.status == "pending":
            task.late = task.token
            task.error = error_of(task)

    def adopt_suspects(self):
        for worker in self.workers.values():
            worker.reserved_ms = self.cluster_ms
        for task in self.tasks.values():
            if task.is_suspect and task.status == "pending":
                task.losses = max(1, task.killed)
                if task.losses == 1:
                    task.is_suspect = False
                    task.error = error_of(task)

    def end_reservations(self):
        for worker in self.workers.values():
            if worker.reserved_ms + 60_000 <= self.cluster_ms:
                worker.is_reserved = False

    def suspect_before(self, task, worker):
        """The suspect that takes the slot which *task* would get."""
        for suspect in self.least_suspected_first():
            is_due = suspect.sort_key < task.sort_key and not self.is_expired(suspect)
            if is_due and worker in self.serving(suspect) and may_join(suspect, worker):
                return suspect
        return None

    def place_suspects(self):
        while True:
            for task in self.least_suspected_first():
                if task.is_on_trial:
                    self.begin_trial(task)
                elif free := [
                    worker
                    for worker in self.serving(task)
                    if self.may_take(worker, task) and may_join(task, worker)
                ]:
                    self.lease(task, min(free, key=load_of))
            trials = [self.serving(task) for task in self.suspects() if task.is_on_trial]
            awaited = [each for serving in trials if not has_trial(serving) for each in serving]
            unneeded = [
                worker
                for worker in self.workers.values()
                if worker.is_reserved and not suspects_of(worker) and worker not in awaited
            ]
            if not unneeded:
                return
            for worker in unneeded:
                worker.is_reserved = False

    def begin_trial(self, task):
        serving = self.serving(task)
        if has_trial(serving):
            return
        free = [
            worker
            for worker in serving
            if worker.free_slots() > 0
            and (
                not worker.held
                or (worker.is_reserved and worker.reserved_ms + 30_000 <= self.cluster_ms)
            )
        ]
        busy = [each for each in serving if each.held and not suspects_of(each)]
        busy = [each for each in busy if not each.is_silent and each.blocked < each.slots]
        if free:
            worker = min(free, key=held_of)
            self.reserve(worker)
            self.lease(task, worker)
        elif busy and not any(worker.is_reserved for worker in serving):
            self.reserve(min(busy, key=held_of))

    def reserve(self, worker):
        if not worker.is_reserved:
            worker.is_reserved, worker.reserved_ms = True, self.cluster_ms

    def least_suspected_first(self):
        return sorted(self.suspects(), key=lambda task: -task.suspects_max)


def held_of(worker):
    return len(worker.held), worker.newest_token, worker.number


def suspects_of(worker):
    return [task for task in worker.held.values() if task.is_suspect]


def has_trial(workers):
    return any(worker.is_reserved and suspects_of(worker) for worker in workers)


def may_join(task, worker):
    together = [task, *suspects_of(worker)]
    return all(len(together) <= each.suspects_max for each in together)


def error_of(task):
    times = "once" if task.losses <= 1 else f"{task.losses} times in a row"
    if task.is_on_trial:
        how = "alone next"
    elif task.is_suspect and task.suspects_max < NO_LIMIT:
        how = "next with fewer of the tasks that may have crashed it"
    else:
        how = "again"
    return f"the worker was lost {times} while it ran this task: the task runs {how}"
