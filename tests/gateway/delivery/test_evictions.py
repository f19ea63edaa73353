"""Tasks that are removed early are counted, and logged at most once a minute."""

from quorate.base.values.events import Event
from quorate.gateway.delivery.notifier import Notifier
from quorate.gateway.schema.outcomes import unknown


def removed(index, time_ms, why="evicted"):
    return Event(index, 0, 1, time_ms, "removed", "t", "default", "completed", detail=why)


def test_evictions_are_counted_and_logged_once_a_minute(caplog):
    notifier = Notifier()
    notifier.count_after(1)

    notifier.dispatch(removed(1, 0), removed(2, 0, None))
    notifier.dispatch(removed(3, 0), removed(3, 0))
    notifier.dispatch(removed(4, 59_999), removed(4, 59_999, "evicted_from_disk"))
    notifier.dispatch(removed(5, 60_000))

    assert notifier.evictions.counts == {"memory": 4, "disk": 1}
    assert notifier.event_counts["removed"] == 6
    assert [each.args[:2] for each in caplog.records] == [("memory", 2), ("disk", 1), ("memory", 4)]
    assert "from the queue default); raise --disk-bytes-max" in caplog.text
    assert "removed before their retention is over" in caplog.text


def test_an_unknown_task_is_explained_for_a_day_after_an_eviction():
    notifier = Notifier()
    notifier.count_after(0)
    notifier.dispatch(removed(1, 5))
    recent, late, other = unknown("task", "t"), unknown("task", "t"), unknown("worker", "w")

    notifier.evictions.explain(recent, 86_400_004)
    notifier.evictions.explain(late, 86_400_005)
    notifier.evictions.explain(other, 5)

    assert recent.detail.startswith("there is no task t: it may have been removed early. The memo")
    assert ("the id is wrong" in late.detail, other.detail) == (True, "there is no worker w")
