"""The output and the logs of a task: stored once and in order, fenced, and bounded."""

import pytest
from hypothesis import given, settings
from hypothesis import strategies as st

from quorate.base.values.constants import LOGS_BYTES_MAX, OUTPUT_BYTES_MAX, VALUE_BYTES
from quorate.cluster.state_machine.commands import Refusal
from quorate.cluster.state_machine.handlers import COMMANDS
from quorate.cluster.state_machine.output.commands import Appended, Emit, KeepLogs
from quorate.cluster.state_machine.output.queries import GetLogs, GetOutput, OutputCursor
from quorate.cluster.state_machine.records.streams import Stream, size_of
from quorate.cluster.state_machine.scheduling.commands import BeginTerm
from quorate.cluster.state_machine.tasks.commands import Cancel, Release, Retry
from tests.cluster.state_machine.conftest import Driver
from tests.cluster.state_machine.copying import copy_of
from tests.cluster.state_machine.invariants import check

BOTH = pytest.mark.parametrize("append", [Emit, KeepLogs])
THIRD = bytes(OUTPUT_BYTES_MAX // 3)


def running_task():
    """A driver whose task `a` runs with the lease token 1."""
    driver = Driver()
    driver.worker()
    driver.submit("a", retention_ms=1_000)
    return driver


@pytest.fixture
def driver():
    return running_task()


def output(driver, *after, **options):
    return driver.machine.answer(GetOutput("a", OutputCursor(*after), **options))


def logs(driver):
    return driver.machine.answer(GetLogs("a"))


def test_values_are_read_in_order_from_any_cursor(driver):
    driver.do(Emit("a", 1, 0, (b"x", b"")))
    driver.do(Emit("a", 1, 2, (b"yz",)))

    assert driver.kinds() == ["output"]
    assert (output(driver).values, output(driver).next) == ((b"x", b"", b"yz"), (1, 3))
    assert [output(driver, 1, count).values for count in (2, 3, 4)] == [(b"yz",), (), ()]


@BOTH
def test_a_repeated_batch_is_stored_once(driver, append):
    replies = [
        driver.do(append("a", 1, offset, values))
        for offset, values in [(0, (b"x",)), (0, (b"x", b"y")), (0, (b"x",)), (1, (b"y",))]
    ]

    assert [reply.added for reply in replies] == [1, 1, 0, 0]
    assert driver.kinds() == []
    assert output(driver).values + logs(driver).lines == (b"x", b"y")


@BOTH
def test_a_superseded_lease_cannot_append(driver, append):
    driver.do(Release("a", 1))

    assert driver.do(append("a", 1, 0, (b"x",))).refusal is Refusal.LEASE_LOST


@BOTH
def test_a_task_that_does_not_run_takes_no_values(driver, append):
    driver.submit("waiting")
    driver.complete("a")

    refusals = [driver.do(append(each, 1, 0, (b"x",))).refusal for each in ("a", "waiting", "no")]

    assert refusals == [Refusal.LEASE_LOST, Refusal.LEASE_LOST, Refusal.TASK_UNKNOWN]


def test_a_lost_worker_whose_result_would_count_can_still_emit(driver):
    driver.after(60_000)
    assert driver.status("a") == "pending"

    driver.do(Emit("a", 1, 0, (b"x",)))
    driver.complete("a", 1)

    assert (output(driver).values, output(driver).status) == ((b"x",), "completed")


@BOTH
def test_earlier_rules_have_no_output(append):
    assert Driver(3).do(append("a", 1, 0, (b"x",))).refusal is Refusal.UPGRADE_PENDING


def test_a_new_lease_replaces_the_output_before_it_emits_anything(driver):
    driver.do(Emit("a", 1, 0, (b"old",)))

    driver.do(Release("a", 1))

    page = output(driver, 1, 1)
    assert (page.is_restarted, page.values, page.next) == (True, (), (2, 0))
    assert (output(driver).is_restarted, output(driver).values) == (False, ())


def test_a_reader_without_values_notices_no_restart(driver):
    driver.do(Emit("a", 1, 0, (b"old",)))
    driver.do(Release("a", 1))

    driver.do(Emit("a", 2, 0, (b"new",)))

    page = output(driver, 1, 0)
    assert (page.is_restarted, page.run, page.values) == (False, 2, (b"new",))


def test_a_cursor_from_a_node_that_is_ahead_stays_where_it_is(driver):
    driver.do(Emit("a", 1, 0, (b"old",)))

    page = output(driver, 2, 5)

    assert (page.is_restarted, page.values, page.next) == (False, (), (2, 5))


def test_a_task_that_has_not_started_has_neither_output_nor_logs(driver):
    driver.submit("b", "c")
    driver.do(Cancel("c"))
    answer = driver.machine.answer

    assert [answer(GetOutput(each)).status for each in "bc"] == ["pending", "cancelled"]
    assert [answer(GetLogs(each)).lines for each in "bc"] == [(), ()]
    assert (answer(GetOutput("no")), answer(GetLogs("no"))) == (None, None)


def test_only_the_last_page_has_the_final_status(driver):
    driver.do(Emit("a", 1, 0, (b"x", b"y")))
    driver.fail("a", retry=False)

    first = output(driver, limit=1)
    second = output(driver, *first.next, limit=1)

    assert [(page.values, page.status) for page in (first, second)] == [
        ((b"x",), "processing"),
        ((b"y",), "failed"),
    ]


def test_beyond_the_limit_the_oldest_values_go(driver):
    driver.do(Emit("a", 1, 0, (b"x", THIRD, THIRD)))

    assert driver.do(Emit("a", 1, 3, (THIRD,))) == Appended(added=1, dropped=2)
    assert (output(driver).missed, output(driver).values, output(driver).next) == (2, (), (1, 2))
    assert output(driver, 1, 2).values == (THIRD, THIRD)


def test_values_that_never_came_count_as_dropped(driver):
    driver.do(Emit("a", 1, 0, (b"x",)))

    assert driver.do(Emit("a", 1, 5, (b"y",))) == Appended(added=1, dropped=5)
    assert (output(driver, 1, 1).missed, output(driver, 1, 5).values) == (4, (b"y",))


def test_logs_keep_the_newest_lines_of_all_runs(driver):
    half = bytes(LOGS_BYTES_MAX // 2)
    driver.do(KeepLogs("a", 1, 0, (half, b"first")))
    driver.do(Release("a", 1))

    for _ in range(2):
        driver.do(KeepLogs("a", 2, 0, (b"second", half)))

    assert (logs(driver).lines, logs(driver).dropped) == ((b"first", b"second", half), 1)


def test_in_a_full_cluster_old_values_make_room_and_the_task_still_ends(driver):
    driver.do(Emit("a", 1, 0, (b"old",)))
    driver.do(BeginTerm("n1", memory_bytes_max=driver.machine.bytes_used))

    assert driver.do(Emit("a", 1, 1, (b"new",))) == Appended(added=1, dropped=1)
    assert driver.do(KeepLogs("a", 1, 0, (b"line",))) == Appended(added=1, dropped=1)
    assert output(driver, 1, 1).values == (b"new",)
    assert driver.complete("a").status == "completed"


def test_output_and_logs_are_counted_and_freed_with_their_task(driver):
    bare = running_task()
    driver.do(Emit("a", 1, 0, (THIRD,)))
    driver.do(KeepLogs("a", 1, 0, (bytes(10),) * 1_000))  # Too short to be stored.
    assert 18_000 < driver.machine.bytes_used - bare.machine.bytes_used < 20_000

    for each in (driver, bare):
        each.complete("a")
        each.after(1_000)

    assert (driver.find("a"), driver.machine.bytes_used) == (None, bare.machine.bytes_used)


def test_a_manual_retry_discards_output_and_logs(driver):
    driver.do(Emit("a", 1, 0, (b"x",)))
    driver.do(KeepLogs("a", 1, 0, (b"y",)))
    driver.fail("a", retry=False)

    driver.do(Retry("a"))

    assert (output(driver).values, logs(driver).lines) == ((), ())


@BOTH
def test_a_snapshot_remembers_which_values_are_stored(driver, append):
    driver.submit("b")
    driver.do(Cancel("b"))
    driver.do(append("a", 1, 0, (b"gone",)))
    driver.do(append("a", 1, 3, (b"x", b"yz")))

    driver.machine = copy_of(driver.machine)

    assert driver.do(append("a", 1, 4, (b"yz", b"new"))).added == 1
    assert output(driver, 1, 3).values + logs(driver).lines == (b"x", b"yz", b"new")


def test_the_count_of_dropped_lines_does_not_grow_with_each_lease_without_end(driver):
    for token in (1, 2, 3):
        driver.do(KeepLogs("a", token, 1 << 53, (b"x",)))
        driver.do(Release("a", token))
        driver.worker(f"w{token + 1}")

    assert logs(driver).lines == (b"x",)
    assert logs(driver).dropped <= (2 << 53) + 1


@BOTH
def test_the_log_shows_no_values(append):
    shown = COMMANDS[append].describe(append("a", 1, 0, (b"secret", b"!")))

    assert shown["values"] == "2 values, 7 bytes"


def test_the_invariants_notice_a_stream_that_is_too_large_or_of_no_lease(driver):
    logs = driver.machine.state.task("a").run.logs = Stream(9)
    logs.extend([bytes(LOGS_BYTES_MAX)])

    assert check(driver.machine)[-2:] == [
        f"task a has {LOGS_BYTES_MAX + VALUE_BYTES} bytes of logs, the limit is {LOGS_BYTES_MAX}",
        "task a has logs of lease 9, which it never had",
    ]


@pytest.mark.slow
@settings(max_examples=50)
@given(st.lists(st.tuples(st.lists(st.binary(max_size=9), max_size=4), st.integers(0, 80))))
def test_a_stream_keeps_the_newest_values_that_fit(steps):
    stream, kept, count = Stream(1), [], 0

    for values, size_max in steps:
        stream.extend(values)
        stream.trim(size_max)

        kept, count = [*kept, *values], count + len(values)
        while size_of(kept) > size_max:
            del kept[0]
        assert (stream.size, stream.end) == (size_of(kept), count)
        for at in range(len(kept) + 1):
            assert list(stream.read(stream.dropped + at, 2)) == kept[at : at + 2]
