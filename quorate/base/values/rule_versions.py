"""The version of the rules from which each feature exists, or each behaviour differs.

The version is part of the state, so every node switches at the same log entry (`versions.py`).
Until then, every entry must give the same replies, events and snapshots as with the previous
release. Quorate 0.1.0 supports versions up to 2, 0.2.0 up to 3, 0.3.0 up to 4, 0.4.0 up to 5,
0.5.0 up to 6, 0.6.0 up to 7, 0.7.0 up to 8, 0.8.0 up to 9, 0.9.0 up to 10, 0.10.0 up to 11, and
0.11.0 up to 12.

Only old logs are replayed under rules before `OLDEST_SERVED_VERSION`. No request meets them, so no
code outside the state machine needs to know them.

`snapshot/format.py` says which format of snapshots each version has.

This module imports nothing of Quorate. Prefer a change that needs no new constant here.
"""

from __future__ import annotations

from typing import Final

FIRST_VERSION: Final = 1  # That of a new cluster, before its first leader raises it.
# That of the last release. A cluster with older data raises its rules to this before it serves.
OLDEST_SERVED_VERSION: Final = 12
OLDEST_SERVED_RELEASE: Final = "0.11.0"  # For messages.
NEWEST_VERSION: Final = 13  # The newest version that this program supports.

# Features. Under earlier rules, their commands and fields are refused or ignored, and their records
# stay empty. Code that only finds such a record need not ask for the version.

# Short tasks are prefetched for workers that ask for it (`scheduler.prefetch`).
PREFETCH_FROM: Final = 3
# One command accepts many results (`outcomes.complete_batch`).
COMPLETE_BATCH_FROM: Final = 3
# The state counts how long tasks of each type wait and run (`tasks/durations.py`).
DURATIONS_FROM: Final = 3
# A task keeps the exceptions of its failed attempts (`tasks/exceptions.py`).
EXCEPTIONS_KEPT_FROM: Final = 3
# The state counts the failed attempts of each worker (`outcomes.fail_attempt`).
FAILURES_COUNTED_FROM: Final = 3
# One command retries, cancels or deletes all tasks that match a filter (`filtered_actions.py`).
FILTERS_FROM: Final = 3
# Tasks can have keys, tenants and limits, and can be unique (`flow_control/`).
FLOW_CONTROL_FROM: Final = 3
# Workers set default options for their task types (`type_options.py`).
OPTIONS_KEPT_FROM: Final = 3
# Schedules submit tasks (`schedules/`).
SCHEDULES_FROM: Final = 3
# Events of manual actions record the user (`commands.Signed`).
SIGNED_FROM: Final = 3
# One command carries many submissions, each with its own reply (`SubmitEach`).
SUBMIT_EACH_FROM: Final = 3

# Ended tasks and idempotency keys move to the archive on disk (`archive/`, `archiving/`).
ARCHIVE_FROM: Final = 4
# A worker can choose when a task runs again, without using an attempt (`outcomes.snooze`).
CHOSEN_RETRIES_FROM: Final = 4
# A task that is not a dead letter can be deleted (`DeleteTask`).
DELETING_FROM: Final = 4
# The smallest of the members' disk quotas limits the tasks (`memory/disk_quota.py`).
DISK_QUOTA_FROM: Final = 4
# The leader sets how long idempotency keys are kept (`SetKeyRetention`).
KEY_RETENTION_FROM: Final = 4
# Data and results can be uploaded in chunks (`uploads/`). Such data goes only to workers that
# register for it.
LARGE_FROM: Final = 4
# Runs can emit values and keep their logs with the task (`output/`).
OUTPUT_FROM: Final = 4
# Limits, the settings of queues and schedules have owners (`owners/records.py`), and a limit can be
# set only if it is missing.
OWNERS_FROM: Final = 4
# A failed run can pause one of its task's limits (`flow_control/pauses.py`).
PAUSES_FROM: Final = 4
# The state keeps a week of statistics (`statistics/`).
STATISTICS_FROM: Final = 4
# Tasks can have steps, children, dependencies and a notification (`workflows/`), and can be
# cancelled by force (`tasks/cancellation.py`).
STEPS_FROM: Final = 4
# The store keeps values by bucket and key (`store/`).
STORE_FROM: Final = 4
# The state records where recent terms start (`State.term_starts`).
TERMS_FROM: Final = 4

# A worker can run several tasks of a type in one slot (`scheduling/batches.py`).
BATCH_HANDLERS_FROM: Final = 5
# A deletion can select the tasks whose bodies no member has, and counts those of the lost blocks
# that it drops (`lost_blocks.py`).
DAMAGED_FROM: Final = 5
# Manual and administrative actions are recorded (`audit/`), timelines name the caller
# (`events.with_actor`), and events keep their dates after an outage (`event_dates.py`).
AUDIT_FROM: Final = 5
# A submission can replace the data of a waiting task (`debounce/debouncing.py`).
DEBOUNCE_FROM: Final = 5
# A retry from a step can discard the signals that arrived after it (`later_signals.py`).
DISCARDED_SIGNALS_FROM: Final = 5
# An operation erases a tenant (`erasing/`). A derived task records the tenant from which it comes
# (`submitting/origins.py`), and the events of a removed task lose their texts (`event_history.py`).
# Deletions count the tasks that they skip, and a finished operation keeps no filter.
ERASING_FROM: Final = 5
# A child can copy its output into its parent's (`forwarding.py`). A reader that must go back over
# values that are no longer kept gets a gap (`step_output.py`).
FORWARDING_FROM: Final = 5
# An operator can hold the cluster in maintenance mode, refuse a task type (`maintenance/`), and
# cancel an operation (`bulk_operations.cancel`).
MAINTENANCE_FROM: Final = 5
# The statistics and the metrics count the starts that workers refuse (`counting.start_refused`).
REFUSED_STARTS_FROM: Final = 5
# A workflow keeps the version by which it is replayed, and goes only to workers that have it
# (`TaskSpec.replay`). With the second version of replays:
# - A function can be an open step with its own attempts. A timeout or a crash fails that step, and
#   not the task (`workflows/steps/step_attempts.py`, `workflows/steps/step_failures.py`).
# - A step can be a compensation, which a request to cancel leaves alone, and which a retry does not
#   forget (`tasks/cancellation.py`, `workflows/steps/step_retries.py`).
# - Steps keep a digest of their inputs, and tasks keep warnings
#   (`workflows/steps/warning_texts.py`).
REPLAY_FROM: Final = 5
# A blocked workflow is woken on request, and by a signal that it does not wait for (`waking.py`).
WAKING_FROM: Final = 5

# A task type can require encrypted data (`tasks/required_encryption.py`).
REQUIRED_ENCRYPTION_FROM: Final = 6
# Workflows can have the third version of replays. `step_values.py` says what it changes.
THIRD_REPLAY_FROM: Final = 6
# A message starts its unique task, and goes to a next task if that completes without reading it
# (`messages/`).
MESSAGES_FROM: Final = 6

# A retry of many tasks can keep the step keys (`Operation.keeps_keys`), and the errors that the
# state stores advise a retry that keeps them.
BULK_KEYS_FROM: Final = 8
# A retry that keeps the keys treats failed functions like those with an unknown outcome, so they
# leave traces. It counts discarded notes like any other retry (`step_counts.py`).
KEPT_TRACES_FROM: Final = 8

# Changed behaviour. Under earlier rules, the same command has another effect, so the code has both.

# A run's progress is kept for the next run (`leases.grant`).
PROGRESS_KEPT_FROM: Final = 2

# Delays, retries, expiries and removals use elapsed time; only `run_at` uses the calendar
# (`calendar.py`).
DATES_FROM: Final = 3
# When a worker is lost, each of its tasks is retried in isolation. The loss is counted against a
# task only if the worker had no other task (`former_isolation.py`).
SUSPECTS_FROM: Final = 3
# A run whose handler could not start does not count as an attempt (`outcomes.fail_unstarted`).
UNSTARTED_RETRIED_FROM: Final = 3
# A worker keeps each task for at least `lease_ms`, and all its messages renew the session
# (`leases.renew`).
WHOLE_LEASES_FROM: Final = 3

# With `CatchUp.ALL`, missed occurrences run one after the other (`Schedule.backlog`).
BACKLOG_FROM: Final = 4
# Many sub-queues with a common limit wait for it together (`records/ready/bundles.py`).
BUNDLES_FROM: Final = 4
# Duplicates depend on the tenant and on the queues that the submitter may see, and the period of a
# unique task ends when it is cancelled or deleted (`duplicates.py`). A task without a queue is
# refused if its submitter may not see that of its type (`Submit`).
DUPLICATE_SCOPES_FROM: Final = 4
# The tasks of a lost worker run again side by side. Repeated losses narrow the suspects by halves,
# and a worker is reserved for one task for a minute at most (`suspects.py`, `isolation.py`).
HALVING_FROM: Final = 4
# The hash covers codes, and no messages or layouts of replies (`hashing.py`).
HASHED_CODES_FROM: Final = 4
# A task with a key is prefetched, unless other tasks wait for the key (`scheduler.prefetch`).
KEYS_PREFETCHED_FROM: Final = 4
# A limit opens for its waiters one by one (`flow_control/lines.py`).
LINES_FROM: Final = 4
# A run that has timed out keeps its key and its limits while it goes on (`overruns.py`).
OVERRUNS_FROM: Final = 4
# A past `run_at` stays a date while the calendar is ahead of wall time (`calendar.py`).
PAST_DATES_FROM: Final = 4
# Under fair scheduling, the least loaded worker of a pool chooses for all its groups.
POOLS_FROM: Final = 4
# An empty partition behaves exactly like a new one, so a node that has loaded a snapshot agrees
# with the others on a task that arrives just as the limit of its queue opens (`Ready.list_for`).
RENEWED_PARTITIONS_FROM: Final = 4
# A limiter that is postponed for suspects is reopened only once they have had their chance, and not
# if it was discarded (`flow_control/usage.py`).
REOPENING_FROM: Final = 4
# Freed units of a limit are saved for the first task in line (`flow_control/savings.py`).
SAVINGS_FROM: Final = 4
# The state remembers from where the clocks were set back. When they are corrected, schedules do not
# catch up on occurrences that they have handled (`calendar.py`). They restart in the order of their
# names.
SET_BACKS_FROM: Final = 4
# A bulk action that searches for a text, an error or metadata examines no more tasks in one entry
# than a query does (`filtered_actions.advance`).
SHORT_SEARCHES_FROM: Final = 4
# Large bodies are kept outside the state, and no entry reads them (`payloads.py`). The reply to an
# `Offer` has none, and the leader searches them for bulk actions (`text_matches.py`).
STORED_FROM: Final = 4
# Tenants take turns at a limit even if their workers differ.
TENANT_TURNS_FROM: Final = 4
# The events of a schedule have the queue of its task's type (`due_occurrences.emit_event`).
TYPE_QUEUES_FROM: Final = 4

# Blocks of the archive are bounded by their encoded size, and sealing slows down or waits on a full
# disk (`archiving/sealing.py`). Larger blocks give up rows to be rewritten (`removals.py`), and
# lost pages of the index are rebuilt (`repairs.py`). A submission needs space for the `meta` that
# its tasks get from their type (`quota.claim`), and a snapshot has that only once.
BOUNDED_BLOCKS_FROM: Final = 5
# A unique task has no duplicates once its cancellation is requested (`duplicates.py`).
CANCELLED_UNIQUE_FROM: Final = 5
# A failed child is kept while its parent is unfinished or a dead letter (`kept_children.py`).
CHILDREN_KEPT_FROM: Final = 5
# A task is refused if its type's `notify` or `meta` is hidden from its submitter (`Submit`).
HIDDEN_OPTIONS_FROM: Final = 5
# A task's key and schedule stay busy until its descendants have stopped (`holds.py`).
HOLDS_FROM: Final = 5
# A task with `notify` starts only if its notification fits (`memory/notification_space.py`).
NOTIFICATION_SPACE_FROM: Final = 5
# The next task follows from the tasks, workers and counters alone, by one rule that does not depend
# on the indexes (`scheduling/agenda.py`). No two tenants of a queue have the same turn.
ONE_ORDER_FROM: Final = 5
# A worker can ask that its queues take turns (`scheduling/round_robin.py`). A snapshot keeps the
# level of the turns while there is no queue.
ROUND_ROBIN_FROM: Final = 5
# All stored results of steps count with a part of their size. One that does not fit the cluster
# fails only its step, and leaves space for the compensation (`step_space.py`).
STEP_SPACE_FROM: Final = 5

# A workflow that a timer, a signal or a cancel has woken goes first (`workflows/steps/urgency.py`).
URGENCY_FROM: Final = 8

# A workflow can come back from a backup (`resubmitting/`, `workflows/steps/dormancy.py`).
RESUBMIT_FROM: Final = 7
# A task gets a warning if a request to cancel it spares a compensation.
SPARED_FROM: Final = 7

# The audit record of a message has the task that got it as its target.
MESSAGE_TARGETS_FROM: Final = 7

# A workflow is treated as a tree:
# - A bulk action reaches a child through its ancestor, and skips compensations (`ancestors.py`).
# - A deletion takes the descendants with it (`deleting.py`).
# - A child is kept for as long as its parent keeps its step (`kept_children.py`).
TREES_FROM: Final = 6

# Retrying one child affects no other:
# - A child can be retried by itself (`child_retries.py`).
# - No retry makes an erased child anew (`erased_children.py`).
# - A child that cannot go on keeps no sibling from resuming, and a retry resumes only the children
#   in the queues of its token (`resuming.py`).
CHILD_RETRIES_FROM: Final = 7
# A retry does not count a step as `seen` that has ended after the failure (`step_retries.py`).
UNSEEN_ENDS_FROM: Final = 7
# A task gets a warning if a function has kept its key through a retry, but not its inputs.
KEPT_KEYS_FROM: Final = 7

# Lapses are counted, and the archive's summaries tell which failed children are kept
# (`read_only/symptoms.py`).
SYMPTOMS_FROM: Final = 8

# Actions take the filters `arguments` and `skips_children`, and an error's group and code. One
# ends the backoff of retrying tasks (`tasks/running_now.py`).
INCIDENTS_FROM: Final = 8

# A worker can announce that it was told to stop. If it is lost afterwards, that counts against no
# task (`workers.lose`). Any task of a lost worker counts as cut off (`leases.grant`).
STOPPING_FROM: Final = 9
# A retry can be a *resume* (`tasks/retries.py`), and an operation can have a pace
# (`operations/pacing.py`). A child that its dependency has cancelled has a fate of its own. A
# signal can ask to be stored in maintenance mode, and a workflow from a backup always is.
RESUME_FROM: Final = 9
# The event `submitted` of a resubmitted task has the status that its timeline shows.
FIRST_STATUS_FROM: Final = 9
# A type that no longer runs gives up its place among the durations (`records/durations.py`).
QUIET_TYPES_FROM: Final = 9

# A deletion cancels no child outside the queues of its token, a submission takes no tenant from
# an origin there, and a resume can leave out the workflows that would reach them.
OWN_QUEUES_FROM: Final = 10
# The cluster records which applications declare a task type (`owners/declared_types.py`).
DECLARED_TYPES_FROM: Final = 10
# A worker can propose the id of a child. A retry counts each discarded step of a child, so that a
# child that starts anew gets another id (`workflows/children.py`, `step_counts.py`).
CHILD_IDS_FROM: Final = 10
# A resume from a step can keep the step keys or the signals. Its groups differ by what began the
# compensation, and by filters it takes one run of a schedule that allows no overlap
# (`operations/resumes.py`). An action can select tasks by the step that their error names.
FORWARD_RESUME_FROM: Final = 10
# A resume that finishes a compensation keeps the request to cancel, and no resume by filters
# withdraws that of a failed workflow (`step_retries.py`, `operations/resumes.py`).
KEPT_CANCEL_FROM: Final = 10
# A retry prefers a worker on which its task has not failed (`scheduling/assignments.py`).
OTHER_WORKER_FROM: Final = 10
# A task fails once workers have dropped many of its leases in a row (`dropped_leases.py`).
DROPPED_LEASES_FROM: Final = 10
# A worker can prefetch tasks that have a long timeout (`leases.grant`).
TIMEOUTS_PREFETCHED_FROM: Final = 10

# A resume guesses nothing, and keeps each key and id that nobody has asked to change:
# - By id, it always replays, and runs a child that is gone under its old id (`resuming.py`).
# - It keeps a person's cancel, unless it names a step (`compensations.resume_obstacle`).
# - If it goes back, the other failed steps keep their keys (`step_keys.kept_keys`).
SAFE_RESUME_FROM: Final = 11
# A failed task accepts a cancel, and a person's cancel reaches the failed descendants
# (`tasks/cancel_requests.py`).
HELD_CANCEL_FROM: Final = 11
# A failed task stores signals, and the id of a discarded one is refused (`workflows/signals.py`).
STORED_SIGNALS_FROM: Final = 11
# A task that its dependency has cancelled is kept and resumed with it (`workflows/dependants.py`).
KEPT_DEPENDANTS_FROM: Final = 11
# Running a schedule by hand resumes a last run that is a dead letter (`schedules/changes.py`).
RESUMED_RUNS_FROM: Final = 11
# An unfinished workflow is not deleted, unless it is damaged or erased (`operations/deleting.py`).
UNDELETED_WORKFLOWS_FROM: Final = 11
# A `unique_key` counts within one type, queue and tenant, and a type can have aliases
# (`unique/duplicates.py`, `messages/sending.py`).
SCOPED_KEYS_FROM: Final = 11
# A worker that fails the tasks which others complete gets few of them (`holding_back/`).
HELD_BACK_FROM: Final = 11
# A task or a function waits for a limit that does not exist, and a limit is not deleted while
# unfinished tasks name it (`flow_control/changes.py`).
MISSING_LIMITS_FROM: Final = 11
# A dead letter is unfinished work. It is not evicted, nor is what its resume needs, and both count
# towards refusing new tasks (`memory/quota.py`). A bulk action waits for space (`pacing.py`).
PROTECTED_FROM: Final = 11
# Workflows can have the fourth version of replays. `step_values.py` says what it changes.
FOURTH_REPLAY_FROM: Final = 11
# Workflows can have the fifth version of replays.
FIFTH_REPLAY_FROM: Final = 12
# A notification names the unset fields of its result (`notifications.py`).
NOTIFIED_UNSET_FROM: Final = 12
# A timeout counts only once the worker has confirmed it (`tasks/timeouts.py`). However short the
# leases are, one has three seconds to reach its worker (`scheduling/dropped_leases.py`).
OVERDUE_FROM: Final = 11
# An interval of days can follow a time zone, and a schedule makes up the runs of a pause only if
# it states a `catch_up` (`schedules/changes.py`).
EXACT_SCHEDULES_FROM: Final = 11
# The key of a task that was deleted before it completed is refused (`idempotency_keys.py`).
DELETED_KEYS_FROM: Final = 11
# A request that adds no step can restart a task's timeout (`workflows/adding.py`).
STAYS_FROM: Final = 11
# The state has what the list of problems needs to name hung lines, unread signals, endless snoozes
# and stopped schedules. No other rule reads these values.
DIAGNOSES_FROM: Final = 11
# An action selects a workflow by the error of its step (`records/error_filters.py`).
INNERMOST_ERRORS_FROM: Final = 11
# The id of a signal or a message counts within its name (`workflows/signals.py`, `sending.py`).
NAMED_IDS_FROM: Final = 11
# A unique task can submit its own next run, with a delay or a date (`unique/duplicates.py`).
NEXT_RUNS_FROM: Final = 11
# Only its owners give a schedule another type of task (`schedules/changes.py`).
OWNED_TYPES_FROM: Final = 11
# The cluster records up to which time it has forgotten ended tasks (`tasks/forgetting.py`).
FORGOTTEN_FROM: Final = 11
# A failed batch does not run an item again that allows no retries (`tasks/outcomes.py`).
FINAL_BATCHES_FROM: Final = 11

# A new step or checkpoint resets the count of lost workers that makes a dead letter, and does not
# end a task's isolation (`tasks/suspects.py`).
ADVANCING_FROM: Final = 12
# One worker alone makes no dead letter (`tasks/last_attempts.py`), and an error that is final by
# the handler's choice does not count against its worker (`tasks/outcomes.py`).
LAST_ATTEMPTS_FROM: Final = 12
# A resume can give a step its result, go past a compensation, or accept inputs (`settling.py`).
SETTLING_FROM: Final = 12
# A full cluster accepts what lets workflows end, and the run of a schedule
# (`workflows/steps/headroom.py`).
HEADROOM_FROM: Final = 12
# With `CatchUp.ALL`, an occurrence joins the backlog instead of being skipped
# (`schedules/due_occurrences.py`).
WAITING_RUNS_FROM: Final = 12
# A task that submits itself with other data is not its own duplicate (`unique/duplicates.py`).
NEXT_PAGES_FROM: Final = 12
# A new task whose submission or type says `max_attempts=1` starts at most once (`at_most_once.py`).
AT_MOST_ONCE_FROM: Final = 12
# A worker has further slots for the types of its async handlers (`tasks/leases.py`).
ASYNC_SLOTS_FROM: Final = 12
# Workers put their declarations in force (`owners/in_force.py`), and hold a queue that lacks its
# settings (`flow_control/changes.py`).
DECLARATIONS_FROM: Final = 12
# A cancelled workflow says if a step has completed in spite of that
# (`workflows/steps/late_steps.py`).
LATE_STEPS_FROM: Final = 12
# A resumed task gets the timeout of its type if that is longer (`tasks/timeouts.py`).
LONGER_TIMEOUTS_FROM: Final = 12
# `RunNow` also ends a delay (`tasks/running_now.py`).
ENDED_DELAYS_FROM: Final = 12
# A resume by filters leaves out the tasks that were overtaken (`operations/overtaking.py`).
OVERTAKEN_FROM: Final = 12
# A failed child that owes a compensation is kept without an end (`workflows/kept_children.py`).
OWING_CHILDREN_FROM: Final = 12

# Workflows can have the sixth version of replays.
SIXTH_REPLAY_FROM: Final = 13
# A resumed task keeps its checkpoint, unless the resume says otherwise (`tasks/retries.py`).
KEPT_CHECKPOINTS_FROM: Final = 13
# Only a resume by id starts a task again that was cut off (`tasks/at_most_once.py`).
CUT_OFF_FROM: Final = 13
# A filter can select paused tasks, and a resume can fail a step (`workflows/steps/unpausing.py`).
PAUSED_STEPS_FROM: Final = 13
# A cancel does not wake a dead letter that has begun to compensate (`tasks/cancel_requests.py`).
UNSEEN_CANCELS_FROM: Final = 13
# The task of a step's `context.submit` gets space as a child does (`submitting/triage.py`).
STEP_SUBMISSIONS_FROM: Final = 13
# Force also passes through the ended children of discarded steps (`workflows/steps/family.py`).
WHOLE_FORCE_FROM: Final = 13
# A worker stays held back for a while after its last witness has left (`holding_back/streaks.py`).
LASTING_HOLDS_FROM: Final = 13
# A worker registers the types whose handlers have one attempt (`tasks/at_most_once.py`).
ONCE_TYPES_FROM: Final = 13
