"""A test driver that computes the due times of schedules, as the leader of a cluster does."""

from quorate.base.values.new_task import TaskSpec
from quorate.base.values.rule_versions import NEWEST_VERSION
from quorate.base.values.timing import Timing
from quorate.cluster.state_machine.commands import Refused, Tick
from quorate.cluster.state_machine.read_only.searches.queries import ListTasks
from quorate.cluster.state_machine.schedules.commands import Plan, PlanSchedules, PutSchedule
from quorate.cluster.state_machine.schedules.queries import GetSchedule, ListUnplanned
from quorate.cluster.state_machine.schedules.records import OCCURRENCES_MIN, Definition, Schedules
from quorate.cluster.state_machine.scheduling.commands import BeginTerm
from tests.cluster.state_machine.conftest import Driver

MINUTE_MS = 60_000
START_MS = 1_000_000  # The driver's first wall time.


def definition(name="s", every_ms=MINUTE_MS, queue="default", payload=b"{}", **fields):
    spec = TaskSpec("t", "json", queue, schedule=name)
    return Definition(Timing(every_ms=every_ms), payload, spec, **fields)


class Planner(Driver):
    """A driver that plans due times at whole multiples of a schedule's interval from the start."""

    def __init__(self, version=NEWEST_VERSION):
        super().__init__(version)
        # With such long leases, workers are not lost when a test lets minutes pass.
        self.do(BeginTerm("n1", lease_ms=24 * 60 * MINUTE_MS))

    def do(self, *commands):
        return self.entry(*commands).replies[0]

    def put(self, name="s", **fields):
        reply = self.do(PutSchedule(name, definition(name, **fields)))
        if not isinstance(reply, Refused):
            self.plan()
        return reply

    def plans(self, count=OCCURRENCES_MIN, **changes):
        """Plan due times, which may be in the past, for each schedule that needs more of them."""
        return [
            Plan("default", *each[:3], self.occurrences(each, count), is_last_known=False)._replace(
                **changes
            )
            for each in self.machine.answer(ListUnplanned(100))
        ]

    def occurrences(self, each, count):
        every_ms = each.timing.every_ms
        first_ms = START_MS + ((each.after_ms - START_MS) // every_ms + 1) * every_ms
        now_ms = self.wall_ms + self.machine.calendar_offset_ms
        missing = max(0, (now_ms - first_ms) // every_ms + 1)
        return tuple(first_ms + every_ms * number for number in range(missing + count))

    def plan(self, count=OCCURRENCES_MIN, **changes):
        return self.do(PlanSchedules(tuple(self.plans(count, **changes))))

    def pass_time(self, ms):
        """Advance the clocks, run the due timers, and plan new due times as a leader would."""
        self.after(ms)
        while self.machine.state.of(Schedules).unplanned:
            self.plan()

    def leave_alone(self, ms):
        """Advance the clocks without a leader."""
        self.cluster_ms += ms
        self.wall_ms += ms

    def schedule(self, name="s"):
        return self.machine.answer(GetSchedule(name))

    def tasks(self):
        """All tasks, oldest first."""
        return tuple(reversed(self.machine.answer(ListTasks(limit=1_000)).tasks))

    def minutes(self):
        """The time that each task was scheduled for, in minutes after the start."""
        return [(task.run_at_ms - START_MS) / MINUTE_MS for task in self.tasks()]

    def counts(self, name="s"):
        view = self.schedule(name)
        return view.submitted, view.missed, view.skipped

    def tick(self):
        return self.do(Tick())
