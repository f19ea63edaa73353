"""Shows a packed entry as `GET /cluster/log` does."""

import json

from quorate.cluster.raft.log import REGULAR
from quorate.cluster.replication.log_reader import RawPage


class _ReadEntries:
    """A log whose entries are all in memory."""

    read = staticmethod(iter)


def rendered(raw):
    """The commands of the entry, after their way through the log's reader and JSON."""
    page = RawPage(_ReadEntries, [(REGULAR + raw, 1, 1)], False, 1, 1, 0)
    (view,) = page.views()
    return json.loads(json.dumps(view.commands))
