"""A driver with a tiny archive, which does what nodes and leaders do for it."""

from quorate.base.values.rule_versions import NEWEST_VERSION
from quorate.cluster import codec
from quorate.cluster.replication import sequencer
from quorate.cluster.replication.reading_planner import all_work
from quorate.cluster.state_machine.archive.commands import ReadRows, WithRows
from quorate.cluster.state_machine.archive.records import Archive, ArchiveSettings
from quorate.cluster.state_machine.archiving.part import SetArchive
from quorate.cluster.state_machine.commands import NotLookedUp
from quorate.cluster.state_machine.maintenance.records import Maintenance
from tests.cluster.state_machine.conftest import Driver

TINY = ArchiveSettings(block_rows=2, after_ms=1_000, rewrite_ms=5_000, buckets=2, page_postings=2)


def with_rows(machine, command, needs):
    """What a node proposes after the reply *needs*."""
    outer = command if isinstance(command, WithRows) else WithRows(command, ())
    found = machine.answer(ReadRows(needs.names, needs.needs_whole_rows))
    return WithRows(outer.command, outer.found + found)


def planned(machine, lost=()):
    """The commands that a leader would propose now."""
    due = [
        work for work in all_work(lambda: lost, lambda _block: False) if work.is_due(machine.state)
    ]
    held = () if machine.state.of(Maintenance).mode is None else sequencer._HELD_DUTIES
    answers = [machine.answer(work.query()) for work in due if work.duty not in held]
    return [command for command in answers if command is not None]


class Archiving(Driver):
    def __init__(self, settings=TINY, *, rules=NEWEST_VERSION):
        self.seen = []  # All events.
        self.lost = set()  # The bodies that no member has.
        super().__init__(rules)
        self.entry(SetArchive(settings))

    @property
    def archive(self):
        return self.machine.state.of(Archive)

    def entry(self, *commands):
        applied = super().entry(*codec.unpack_commands(map(codec.pack_command, commands)))
        self.seen += applied.events
        return applied

    def do(self, command):
        while isinstance(reply := super().do(command), NotLookedUp):
            command = with_rows(self.machine, command, reply)
        self.settle()
        return reply

    def after(self, ms):
        applied = super().after(ms)
        self.settle()
        return applied

    def settle(self):
        for _ in range(1_000):
            cluster_ms, wall_ms = self.machine.next_deadline()
            is_due = (cluster_ms is not None and cluster_ms <= self.cluster_ms) or (
                wall_ms is not None and wall_ms <= self.wall_ms
            )
            commands = planned(self.machine, self.lost)
            if not (commands or is_due):
                return
            self.entry(*commands)
        raise AssertionError("the work does not end")

    def is_archived(self, task_id):
        is_in_memory = self.machine.state.task(task_id) is not None
        return not is_in_memory and self.find(task_id) is not None
