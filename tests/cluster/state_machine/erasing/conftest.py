"""A driver for workflows that also does a leader's work, and looks for a text in the state."""

import pytest

from quorate.cluster import codec
from quorate.cluster.state_machine.archiving.part import SetArchive
from tests.cluster.state_machine.archive.archiving import TINY, Archiving
from tests.cluster.state_machine.workflows.conftest import WorkflowDriver


class Leading(WorkflowDriver):
    lost = ()
    settle = Archiving.settle
    is_archived = Archiving.is_archived

    def archive(self):
        """Move the ended tasks to the archive, two to a block."""
        self.do(SetArchive(TINY))
        self.after(2 * TINY.after_ms)
        self.settle()

    def ids(self, **wanted):
        return [task.id for task in self.listed(**wanted)]

    def has(self, text):
        """Whether a backup would have *text*."""
        return text.encode() in b"".join(codec.dump_state_machine(self.machine))


@pytest.fixture
def driver():
    return Leading()
