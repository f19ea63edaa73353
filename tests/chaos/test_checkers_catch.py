"""For each planted bug of the core, a checker finds it in what a run records, or cannot find it.

The simulation's own `Judge` can inspect the internal state of nodes. The checkers get only what
real processes would provide. `simulation/test_planted_bugs.py` runs the bugs that they find.
"""

from quorate.chaos.simulation.bugs.catalogue import bugs
from quorate.chaos.simulation.profiles import core
from tests.chaos.simulation.bug_scenarios import CHECKER_OF

# The simulation's `Judge` finds the bugs below, but no checker can detect them in the same run.
# Each bug is listed with the reason. The bugs of workloads need no entry: the history of a real run
# records no features except workflows, and those only in part.
_NOT_YET = "something acknowledged could be lost from then on; in this run nothing was"
_SLOW = "it costs time and elections, and no answer is wrong"
_TWICE = "the second copy of a command finds its task there, and does nothing"
_UNASKED = "nobody in the simulation asks at that moment for a task that another has just moved"
_UNTOLD = "no row tells that a worker or a queue was to get, or to give, nothing"
_UNPURGED = "nobody purges in these runs"
_UNOPTED = "no row tells of the options of task types"
_RARE = "the judge itself needs more seeds"
_UNTIMED = "no row tells the time by which the cluster goes"
_UNREPAIRED = "no row tells whether a damaged file was found and replaced"
_UNTRIED = "no seed is known in which a checker sees it"
_UNSCHEDULED = "the history does not say when a schedule should submit its tasks"
UNSEEN = {
    "starts-forgotten": "no row tells which tasks start at most once",
    **{
        name: "the simulation leaves a corrupted node out of the history; the experiments do not"
        for name, bug in bugs().items()
        if bug.profile == "corrupted"
    },
    **{
        name: "it changes only who leads"
        for name, bug in bugs().items()
        if bug.profile in ("preferred-leader", "narrow-links")
    },
    **{
        name: "the history has neither the link to a worker nor what follows a restore"
        for name, bug in bugs().items()
        if bug.profile in ("far-workers", "restored")
    },
    **{
        name: "no row tells why a worker drains, or which options are implicit"
        for name, bug in bugs().items()
        if bug.profile == "deployments"
    },
    "acks-of-another-term": _SLOW,
    "cluster-time-jumps": "leases end early, as they may",
    "commit-beyond-vouched": _NOT_YET,
    "commit-of-an-earlier-term": _NOT_YET,
    "damage-is-cut": _NOT_YET,
    "damaged-log-stops": _UNREPAIRED,
    "damaged-snapshot-kept": _UNREPAIRED,
    "damaged-segment-kept": _UNREPAIRED,
    "deleted-keys-accepted": "the experiments delete no task",
    "four-frames-in-flight": _SLOW,
    "late-members-unawaited": _UNTRIED,
    "older-copy-forgotten": _UNTRIED,
    "reported-logs-ignored": _UNTRIED,
    "files-never-read": _UNREPAIRED,
    "log-cut-under-follower": _SLOW,
    "copy-displaces": _SLOW,
    "corrections-are-time": _UNTIMED,
    "hidden-outages-lost": _UNTIMED,
    "partial-corrections-caught-up": _UNSCHEDULED,
    "partial-corrections-hide-outages": _UNTIMED,
    "set-backs-forgotten": _UNTIMED,
    "sleep-not-counted": _UNTIMED,
    "time-not-handed-over": _UNTIMED,
    "slow-leader-stays": _SLOW,
    "slow-leaders-take-turns": _SLOW,
    "dates-not-corrected": _UNTIMED,
    "handled-moments-missed": _UNSCHEDULED,
    "past-dates-are-delays": _UNSCHEDULED,
    "advances-ignored": _UNTOLD,
    "alone-for-ever": _UNTOLD,
    "child-processes-ignored": _UNTOLD,
    "late-crashes-forgiven": _UNTOLD,
    "suspected-at-once": _UNTOLD,
    "suspects-not-halved": _UNTOLD,
    "witnesses-unheard": _UNTOLD,
    "dead-workers-served": _UNTOLD,
    "deadly-tasks-for-ever": _UNTOLD,
    "deaths-charged-to-all": _UNTOLD,
    "draining-workers-served": _UNTOLD,
    "leaders-own-clock": _UNTIMED,
    "leases-cut-short": "leases end early, as they may",
    "older-copy-votes": _NOT_YET,
    "outages-counted-late": _UNTIMED,
    "outages-not-counted": _UNTIMED,
    "expired-is-certain": _RARE,
    "forget-votes": _NOT_YET,
    "statistics-lost-in-snapshots": "no client reads the statistics",
    "refusals-not-counted": "no client reads the statistics",
    "refusals-lost-in-snapshots": "no client reads the statistics",
    "leader-never-falls-back": _SLOW,
    "no-grace": "leases end early, as they may",
    "no-pre-vote": _SLOW,
    "no-stickiness": _SLOW,
    "one-step-backtracking": _SLOW,
    "options-in-the-comparison": _UNOPTED,
    "options-lost-in-snapshots": _UNOPTED,
    "options-over-what-was-given": _UNOPTED,
    "parcels-not-remembered": _TWICE,
    "parcels-sent-anew-too-soon": _TWICE,
    "paused-queues-served": _UNTOLD,
    "purge-loses-interest": _UNPURGED,
    "purge-takes-what-runs": _UNPURGED,
    "read-back-is-durable": _RARE,
    "read-unapplied": _UNASKED,
    "read-without-a-round": _UNASKED,
    "send-before-sync": _NOT_YET,
    "serve-before-the-no-op": _SLOW,
    "silence-for-ever": "no row tells that a node is taken for silent",
    "silent-nodes-served": _UNTOLD,
    "start-unheard": _NOT_YET,
    "slowest-unawaited": _NOT_YET,
    "starts-uncounted": _NOT_YET,
    "snapshot-commits-the-log": _NOT_YET,
    "suspects-in-company": _UNTOLD,
    "stale-terms-unanswered": _SLOW,
    "truncate-without-conflict": _RARE,
    "unchecked-tasks-retried": "no client retries dead letters in these runs",
    "unstarted-is-an-attempt": "no row tells whether a run started",
    "votes-of-another-term": _NOT_YET,
    "wiped-disk-votes": _NOT_YET,
}


def test_every_bug_of_the_core_is_either_seen_or_unseen_from_outside() -> None:
    seen = CHECKER_OF.keys()
    of_core = {name for name, bug in bugs().items() if bug.profile in (None, *core.PROFILES)}

    assert not seen & UNSEEN.keys()
    assert of_core <= seen | UNSEEN.keys() <= bugs().keys()
