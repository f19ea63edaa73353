"""The state machine version, which defines the valid log commands and what they do.

The version is part of the state, so every node switches to the new behaviour at the same log entry.
The leader raises the version (`cluster/replication/upgrade.py`). In a new cluster, it does so
immediately. In an upgraded cluster, it does so on an operator's request or after an hour. Until
then, nodes can be rolled back to the previous release. New commands, fields and outcomes may be
proposed and applied only after the version has been raised to the one that introduced them. Before
that, every entry gives the same replies, events and snapshots as with the previous release.

Quorate 0.1.0 supports versions up to 2, 0.2.0 up to 3, and 0.3.0 up to 4.

Version 2: a run's progress is kept for the next run (`leases.grant`).

Version 3:
- Delays, retries, expiries and removals use elapsed time; only `run_at` uses the calendar
  (`calendar.py`).
- A worker keeps each task for at least `lease_ms`, and all its messages renew the session
  (`leases.renew`).
- When a worker is lost, each of its tasks is retried in isolation. The loss is counted against a
  task only if the worker had no other task (`former_isolation.py`).
- Workers set default options for their task types (`type_options.py`).
- A run whose handler could not start does not count as an attempt (`outcomes.fail_unstarted`).
- A task keeps the exceptions of its failed attempts (`exceptions.py`).
- Heartbeats say how many slots of a worker are blocked, and blocked slots get no tasks
  (`workers.heartbeat`).
- Workers state the version of their code, and the state counts the failed attempts of each worker
  (`workers.register`, `outcomes.fail_attempt`).
- One command retries, cancels or deletes all tasks that match a filter (`filtered_actions.py`).
- Schedules submit tasks (`schedules/`).
- The state counts how long tasks of each type wait and run (`durations.py`).
- Tasks can have keys, tenants and limits, and can be unique (`flow_control/`).
- Short tasks are prefetched for workers that ask for it (`scheduler.lease_ahead`).
- One command accepts many results (`outcomes.complete_batch`).
- Events of manual actions record the user (`commands.Signed`).

Version 4:
- Snapshots have format 3 (`snapshot/format.py`).
- Large bodies are kept outside the state, and no entry reads them (`payloads.py`). The reply to an
  `Offer` has none, and the leader searches them for bulk actions (`text_matches.py`).
- Data and results can be uploaded in chunks (`uploads/`). Such data goes only to workers that
  register for it.
- Ended tasks and idempotency keys move to the archive on disk (`archive/`, `archiving/`).
- The hash covers codes, and no messages or layouts of replies (`hashing.py`).
- The state records where recent terms start (`State.term_starts`).
- The tasks of a lost worker run again side by side. Repeated losses narrow the suspects by halves,
  and a worker is reserved for one task for a minute at most (`suspects.py`, `isolation.py`).
- A run that has timed out keeps its key and its limits while it goes on (`overruns.py`).
- A task with a key is prefetched, unless other tasks wait for the key (`scheduler.lease_ahead`).
- Freed units of a limit are saved for the first task in line (`flow_control/savings.py`).
- A node that has loaded a snapshot agrees with the others on a task that arrives just as the limit
  of its queue opens (`Ready.head_for`).
- Many sub-queues with a common limit wait for it together (`records/bundles.py`). Under fair
  scheduling, the least loaded worker of a pool chooses for all its groups (`agenda.sources_of`).
- A limit opens for its waiters one by one (`flow_control/lines.py`), and tenants take turns at it
  even if their workers differ (`scheduling/agenda.py`).
- A limiter that is postponed for suspects is reopened only once they have had their chance, and not
  if it was discarded (`flow_control/usage.py`).
- With `CatchUp.ALL`, missed occurrences run one after the other (`Schedule.backlog`).
- Limits, the settings of queues and schedules have owners (`records/owners.py`), and a limit can be
  set only if it is missing.
- The events of a schedule have the queue of its task's type (`due_occurrences.happened`).
- Duplicates depend on the tenant and on the queues that the submitter may see, and the period of a
  unique task ends when it is cancelled or deleted (`duplicates.py`).
- A task without a queue is refused if its submitter may not see that of its type (`Submit`).
- The leader sets how long idempotency keys are kept, and refusals name them (`SetKeyRetention`).
- The smallest of the members' disk quotas limits the tasks (`memory/disk_quota.py`).
- A bulk action that searches for a text, an error or metadata examines fewer tasks in one entry
  (`filtered_actions.advance`).
- The state remembers from where the clocks were set back. When they are corrected, schedules do not
  catch up on occurrences that they have handled. A past `run_at` stays a date while the calendar is
  ahead of wall time (`calendar.py`).
- Runs can emit values and keep their logs with the task (`output/`).
- After the clocks were set back, schedules restart in the order of their names.
- The state keeps a week of statistics (`statistics/`).
- The store keeps values by bucket and key (`store/`).
- A task can name the task whose handler submitted it (`Extras.origin`).
- A worker can choose when a task runs again, without using an attempt (`outcomes.snooze`), and can
  pause one of the task's limits until then (`flow_control/pauses.py`).
- Tasks can have steps, children, dependencies and a notification (`tasks/steps.py`, `workflows/`),
  and can be cancelled by force (`tasks/cancellation.py`).

Version 5:
- A workflow keeps the version by which it is replayed, and goes only to workers that have it
  (`TaskSpec.replay`).
- A function can be an open step with its own attempts. A timeout or a crash fails that step, and
  not the task (`tasks/step_attempts.py`, `tasks/step_failures.py`).
- A step can be a compensation, which a request to cancel leaves alone, and which a retry does not
  forget (`tasks/cancellation.py`, `tasks/step_retries.py`).
- Steps keep a digest of their inputs, and tasks keep warnings (`workflows/warning_texts.py`).
- A unique task has no duplicates once its cancellation is requested (`duplicates.py`).
- A task's key and schedule stay busy until its descendants have stopped (`holds.py`).
- All stored results of steps count with a part of their size. One without room in the cluster
  fails only its step, and leaves room for the compensation (`step_space.py`).
- A failed child is kept while its parent is unfinished or a dead letter (`kept_children.py`).
- A task with `notify` starts only if its notification has room (`memory/notification_room.py`).
- A retry from a step can discard the signals that arrived after it (`later_signals.py`).
- An operator can hold the cluster in maintenance mode, refuse a task type (`maintenance/`), and
  cancel an operation (`bulk_operations.cancel`).
- A task is refused if its type's `notify` or `meta` is hidden from its submitter (`Submit`).
- A block of the archive ends at an encoded size, and sealing slows down or waits on a full disk
  (`archiving/sealing.py`). Larger blocks give up rows to be rewritten (`archiving/removals.py`).
- A submission needs room for the `meta` that its tasks get from their type (`quota.claim`).
- A snapshot has the options that tasks share only once (`tasks/part.py`).
- A deletion can select the tasks whose bodies no member has, and counts those of the lost blocks
  that it drops (`lost_blocks.py`). Lost pages of the index are rebuilt (`archiving/repairs.py`).
"""

from __future__ import annotations

from quorate.cluster.state_machine.commands import Noted, RaiseVersion
from quorate.cluster.state_machine.descriptions import all_fields
from quorate.cluster.state_machine.flow_control import changes, usage
from quorate.cluster.state_machine.records.statistics import STATISTICS_FROM
from quorate.cluster.state_machine.registry import UPKEEP, handles
from quorate.cluster.state_machine.scope import (
    all_queues,
)
from quorate.cluster.state_machine.state import State
from quorate.cluster.state_machine.statistics import sampling
from quorate.cluster.state_machine.tasks import suspects

NEWEST_VERSION = 5  # The newest version that this program supports.


@handles(RaiseVersion, code=22, since=1, traffic=UPKEEP, scope=all_queues, describe=all_fields)
def raise_version(state: State, command: RaiseVersion) -> Noted:
    """Switch to a later state machine version. The version never goes down."""
    if command.version <= state.machine_version:
        return Noted(is_news=False)
    if state.machine_version < suspects.HALVING_FROM <= command.version:
        suspects.adopt(state)
    before, state.machine_version = state.machine_version, command.version
    if before < usage.REOPENING_FROM <= command.version:
        state.ready.version = command.version
        changes.recount_tenants(state)
    if before < STATISTICS_FROM <= command.version:
        sampling.advance(state)
    return Noted(is_news=True)
