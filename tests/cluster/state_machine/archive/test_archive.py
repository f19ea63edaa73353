"""What only a state with an archive does: lookups, their races, quotas and rewrites."""

from dataclasses import fields

import pytest

from quorate.base import compiled
from quorate.base.errors import BodyUnavailable
from quorate.base.values.new_task import Idempotency, NewTask
from quorate.base.values.rule_versions import NEWEST_VERSION
from quorate.cluster import codec
from quorate.cluster.replication.body_reads import BodyReads
from quorate.cluster.state_machine.archive import block_filter, blocks, rows
from quorate.cluster.state_machine.archive.index import POSTING_BYTES, blocks_in
from quorate.cluster.state_machine.archive.records import Archive
from quorate.cluster.state_machine.archiving import sealing
from quorate.cluster.state_machine.archiving.part import SetArchive
from quorate.cluster.state_machine.bodies import Bodies, BodiesMissing
from quorate.cluster.state_machine.commands import NotLookedUp, RaiseVersion, Refusal, Tick
from quorate.cluster.state_machine.disk.part import SetDiskQuota
from quorate.cluster.state_machine.memory import disk_quota
from quorate.cluster.state_machine.operations import archived_tasks
from quorate.cluster.state_machine.operations.commands import ActOnTasks, RetryDead
from quorate.cluster.state_machine.operations.queries import GetOperation
from quorate.cluster.state_machine.operations.records import OperationKind
from quorate.cluster.state_machine.packing import Packer
from quorate.cluster.state_machine.read_only.searches import queries
from quorate.cluster.state_machine.read_only.searches.causes import ListCauses
from quorate.cluster.state_machine.read_only.searches.queries import (
    CountTasks,
    GetTask,
    ListDead,
    ListTasks,
)
from quorate.cluster.state_machine.records.task_filter import TaskFilter
from quorate.cluster.state_machine.records.tasks import Task, TaskRun
from quorate.cluster.state_machine.scheduling.commands import BeginTerm
from quorate.cluster.state_machine.snapshot.writer import dump
from quorate.cluster.state_machine.store.commands import PutKey
from quorate.cluster.state_machine.tasks.commands import (
    Cancel,
    CompleteBatch,
    DeleteTask,
    RemoveDead,
    Retry,
    SetKeyRetention,
    Submit,
)
from quorate.cluster.state_machine.tasks.queries import GetStatus
from quorate.protocol.wire.ids import uuid7
from tests.cluster.state_machine.archive.archiving import TINY, Archiving, planned, with_rows
from tests.cluster.state_machine.archive.test_equivalence import listed, pages
from tests.cluster.state_machine.conftest import Driver
from tests.cluster.state_machine.copying import load, msgpacked
from tests.cluster.state_machine.invariants import check


@pytest.fixture
def driver():
    driver = Archiving()
    driver.worker(slots=100)
    return driver


def end(driver, *ids, fails=False, archives=True, **options):
    driver.submit(*ids, **options)
    for id_ in ids:
        driver.fail(id_, retry=False) if fails else driver.complete(id_)
    if archives:
        driver.after(1_000)
        driver.heartbeat()


def submission(id_, **options):
    return Submit((NewTask.of(id_, "t", b"{}", "json", **options),))


def first_reply(driver, command):
    return driver.entry(command).replies[0]


def looked_up(driver, command):
    return with_rows(driver.machine, command, first_reply(driver, command))


def removed(driver):
    return [(event.task_id, event.error) for event in driver.seen if event.kind == "removed"]


@pytest.mark.skipif(compiled.is_compiled(), reason="compiled fields take only their own type")
def test_a_row_has_every_field_that_an_ended_task_can_have(driver):
    end(driver, "a", archives=False)
    task = driver.machine.state.task("a")
    never_set = {"has_key", "timer", "late_token", "retry_at_ms", "timeout", "item", "failed_on"}
    never_set |= {"drops", "awaits_start", "is_overdue", "checkpoint_digest"}
    never_set |= {"failed_only_on", "aside"}
    records = {"spec", "extras", "created", "status", "run", "output", "logs", "steps"}
    plain = [
        (of, f) for of in (Task, TaskRun) for f in fields(of) if f.name not in never_set | records
    ]
    for of, field in plain:
        setattr(task if of is Task else task.run, field.name, field.name)

    copy = rows.unpack(rows.pack(Packer(), task, rows.pack_spec(task.spec.plain)))

    for of, field in plain:
        one, other = (task, copy) if of is Task else (task.run, copy.run)
        assert getattr(one, field.name) == getattr(other, field.name), field.name


@pytest.mark.slow
def test_new_ids_and_keys_need_no_lookup_whatever_the_clock_of_an_earlier_client(driver):
    driver.do(SetArchive(TINY._replace(page_postings=8)))
    ahead = uuid7(driver.wall_ms + 3_600_000, 0)
    end(driver, ahead, *[uuid7(driver.wall_ms, n) for n in range(20)], *map(str, range(21)))

    news = [
        submission(uuid7(driver.wall_ms, 0)),
        submission("x", idempotency=Idempotency("k", b"")),
    ]

    assert [first_reply(driver, each).tasks[0].is_duplicate for each in news] == [False, False]
    assert driver.do(submission(ahead)).tasks[0].is_duplicate
    assert driver.do(submission(uuid7(driver.wall_ms - 1_000, 3))).tasks[0].is_duplicate
    assert not driver.do(submission(uuid7(driver.wall_ms - 2_000, 3))).tasks[0].is_duplicate


def test_a_repeated_submission_or_result_leaves_the_task_in_the_archive(driver):
    end(driver, "a", "b")

    assert driver.submit("a").tasks == (("a", "completed", True),)
    assert driver.submit("a", payload=b"1").refusal is Refusal.ID_CONFLICT
    assert driver.do(CompleteBatch((("a", 1, b"r"), ("b", 1, b"r")))).refused == (1,)
    assert driver.is_archived("a")


def test_any_task_but_a_running_one_can_be_deleted_by_its_id(driver):
    end(driver, "archived", "kept")
    driver.submit("running")
    driver.submit("waiting", queue="other")
    assert driver.is_archived("archived")

    for task_id in ("archived", "waiting"):
        assert driver.do(DeleteTask(task_id)).task_id == task_id
        assert driver.do(DeleteTask(task_id)).refusal is Refusal.TASK_UNKNOWN
    assert driver.do(DeleteTask("running")).refusal is Refusal.NOT_REMOVABLE
    assert driver.status("kept") == "completed"


def test_a_row_is_not_used_after_its_task_was_deleted(driver):
    end(driver, "a", "b", fails=True)
    retry = looked_up(driver, Retry("a"))

    driver.do(RemoveDead("a"))

    assert first_reply(driver, retry).refusal is Refusal.TASK_UNKNOWN


def test_a_task_that_is_archived_again_during_a_lookup_is_looked_up_again(driver):
    end(driver, "a", "b", fails=True)
    repeat = looked_up(driver, submission("a"))
    driver.do(Retry("a"))
    driver.complete("a")
    end(driver, "c")

    assert isinstance(first_reply(driver, repeat), NotLookedUp)
    assert driver.do(repeat).tasks == (("a", "completed", True),)


def test_an_archived_key_lasts_exactly_its_retention(driver):
    driver.do(SetKeyRetention(5_000))
    for id_ in "ab":
        end(driver, id_, idempotency=Idempotency(id_, b"1"))
    driver.after(2_999)

    assert driver.archive.keys == 2
    assert driver.submit("c", idempotency=Idempotency("a", b"1")).tasks == (
        ("a", "completed", True),
    )
    assert driver.submit("c", idempotency=Idempotency("a", b"2")).refusal == "idempotency_conflict"
    driver.after(1)
    assert driver.submit("c", idempotency=Idempotency("a", b"1")).tasks[0].task_id == "c"
    driver.after(1_000)
    assert (driver.archive.keys, driver.archive.key_bytes, driver.archive.key_memory) == (0, 0, 0)


def test_an_archived_key_of_a_deleted_task_is_refused(driver):
    driver.submit("a", idempotency=Idempotency("a", b"1"), delay_ms=60_000)
    end(driver, "b", idempotency=Idempotency("b", b"1"))
    driver.after(2_999)
    driver.do(DeleteTask("a"))

    assert driver.archive.keys == 2
    assert driver.submit("c", idempotency=Idempotency("a", b"1")).refusal == "task_deleted"


def test_a_longer_retention_does_not_bring_an_expired_key_back(driver):
    driver.do(SetKeyRetention(5_000))
    for id_ in "ab":
        end(driver, id_, idempotency=Idempotency(id_, b"1"))
    driver.after(3_000)

    driver.do(SetKeyRetention(60_000))

    assert driver.submit("c", idempotency=Idempotency("a", b"1")).tasks[0].task_id == "c"
    assert driver.submit("d", idempotency=Idempotency("b", b"1")).tasks[0].task_id == "b"


def test_keys_beyond_the_memory_are_accepted(driver):
    driver.do(BeginTerm("n1", memory_bytes_max=30_000))
    driver.do(SetArchive(TINY._replace(block_rows=16, page_postings=64)))
    keys = [Idempotency(str(number), b"") for number in range(64)]

    assert all(driver.submit("a", idempotency=key).tasks for key in keys)
    assert driver.archive.keys == len(keys)


def test_each_task_of_a_block_expires_on_its_own_and_the_index_shrinks(driver):
    end(driver, "a", retention_ms=3_000)
    end(driver, *"bcdefghij", retention_ms=3_000)
    end(driver, "k", "l", retention_ms=9_000)
    assert removed(driver) == [("a", None)]

    driver.after(1_000)
    (section,) = driver.archive.sections.values()
    assert sum(len(bucket.pages) for bucket in section.names.buckets.values()) <= 2
    driver.after(9_000)

    assert [id_ for id_, _ in removed(driver)] == list("abcdefghijkl")
    assert (driver.archive.task_bytes, driver.machine.state.bytes_ended) == (0, 0)


def test_a_deleted_row_is_left_out_of_its_block_in_time(driver):
    end(driver, "secret", "b", fails=True, payload=bytes(600))
    (block,) = driver.archive.blocks.values()

    driver.do(RemoveDead("secret"))
    driver.after(TINY.rewrite_ms)

    assert b"secret" not in driver.machine.state.bodies.get(block.body)
    assert (block.manifest.body.size, driver.task("b").payload) == (28, bytes(600))
    copy = load(msgpacked(dump(driver.machine))).state.of(Archive).blocks[block.number]
    assert ({copy.manifest}, repr(copy)) == ({block.manifest}, repr(block))


def test_a_removal_is_ignored_if_its_block_has_changed(driver):
    driver.submit("a", "b", queue="idle", retention_ms=2_000)
    driver.entry(Cancel("a"), Cancel("b"))
    driver.after(1_000)
    retry = looked_up(driver, Retry("a"))
    Driver.after(driver, 1_000)

    driver.entry(retry, *planned(driver.machine))
    driver.settle()

    assert (driver.status("a"), removed(driver)) == ("pending", [("b", None)])


@pytest.mark.parametrize("command", [Tick(), SetDiskQuota("n1", 1_000)], ids=["expiry", "eviction"])
def test_an_unreadable_block_goes_only_once_no_member_has_it(driver, command):
    end(driver, "a", "b", retention_ms=2_000)
    (block,) = driver.archive.blocks.values()
    driver.wall_ms += 1_000 * (command == Tick())
    driver.entry(command)
    driver.machine.state.bodies.add(block.body, b"")

    assert planned(driver.machine) == []
    driver.entry(*planned(driver.machine, lost={block.body}))
    assert driver.archive.tasks == 0


async def test_a_search_skips_an_unreadable_block_only_once_no_member_has_it(driver):
    async def load_nothing(_bodies, **_options):
        return {}

    end(driver, "a", "b")
    driver.machine.state.bodies, lost = Bodies(), set()
    reads = BodyReads(driver.machine, load_nothing, lambda: lost)

    with pytest.raises(BodyUnavailable) as raised:
        await reads.answer(ListTasks(), 1)
    lost.update(raised.value.bodies)

    assert (await reads.answer(ListTasks(), 1)).tasks == ()


@pytest.mark.slow
def test_a_short_memory_archives_tasks_before_it_evicts_the_oldest(driver):
    driver.do(SetArchive(TINY._replace(block_rows=32, after_ms=3_600_000, page_postings=64)))
    driver.do(BeginTerm("n1", memory_bytes_max=22_000))
    end(driver, "dead", fails=True, archives=False)

    count = 0
    while not removed(driver):
        end(driver, f"t{count}", archives=False)
        count += 1

    assert count > 40  # Fewer than 20 fit into the memory.
    assert driver.status("dead") == "failed"
    assert {why for _, why in removed(driver)} == {"evicted"}


@pytest.mark.slow
def test_the_memory_stays_level_while_the_history_grows(driver):
    driver.do(SetArchive(TINY._replace(block_rows=8, after_ms=3_600_000, page_postings=1_000)))
    driver.do(BeginTerm("n1", memory_bytes_max=240_000))

    used = []
    for batch in range(24):
        end(driver, *[f"t{batch}-{n}" for n in range(8)], archives=False)
        used.append(driver.machine.state.bytes_ended)

    assert driver.archive.task_memory > 25_000
    assert max(used) <= 240_000 // 4


def test_a_uuid7_is_read_from_one_page_unless_its_task_ended_late(driver):
    late, *ids = [uuid7(driver.wall_ms, n) for n in range(20)]
    end(driver, *ids, late)
    assert driver.is_archived(late)
    bodies, driver.machine.state.bodies = driver.machine.state.bodies, Bodies()

    loaded = {}
    for _ in ("page", "block"):
        with pytest.raises(BodiesMissing) as missing:
            driver.machine.answer(GetTask(ids[0]), loaded)
        (stored,) = missing.value.bodies
        loaded[stored] = bodies.get(stored)

    assert driver.machine.answer(GetTask(ids[0]), loaded).id == ids[0]


def test_the_oldest_blocks_go_when_their_summaries_fill_the_memory(driver):
    end(driver, "x", "y", fails=True)
    end(driver, *"abcdef")
    driver.do(PutKey("b", "k", b"1", "json", is_evictable=True))

    driver.do(BeginTerm("n1", memory_bytes_max=driver.machine.bytes_used))

    assert removed(driver)[:2] == [("a", "evicted"), ("b", "evicted")]
    assert [driver.is_archived(id_) for id_ in "xyf"] == [True] * 3
    assert "key_evicted" not in [event.kind for event in driver.seen]


@pytest.mark.parametrize(("rules", "dead"), [(10, "xy"), (11, "")])
def test_a_full_disk_takes_from_the_largest_queue_and_dead_letters_last_or_never(rules, dead):
    driver = Archiving(rules=rules)
    driver.worker(slots=100)
    driver.worker("v", slots=10, queues=("large",))
    end(driver, "x", "y", fails=True, payload=bytes(900_000))
    end(driver, "small", payload=bytes(100_000))
    end(driver, "a", "b", "c", queue="large", payload=bytes(300_000))
    end(driver, "recent", queue="large", payload=bytes(300_000), archives=False)

    for _ in range(7):
        driver.do(SetDiskQuota("n1", disk_quota.used(driver.machine.state) * 3 * 8 // 7 - 1_000))

    order = ("a", "b", "c", "recent", "small", *dead)
    assert removed(driver) == [(id_, disk_quota.EVICTED) for id_ in order]


def test_released_rules_take_evictable_values_before_archived_dead_letters():
    driver = Archiving(rules=10)
    driver.worker(slots=100)
    end(driver, "x", "y", fails=True, payload=bytes(900_000))
    driver.do(PutKey("b", "k", bytes(100_000), "json", is_evictable=True))

    driver.do(SetDiskQuota("n1", disk_quota.used(driver.machine.state) * 3 * 8 // 7 - 1_000))

    assert "key_evicted" in [event.kind for event in driver.seen]
    assert [driver.is_archived(id_) for id_ in "xy"] == [True, True]


@pytest.mark.slow
def test_under_released_rules_retries_stop_when_the_cluster_is_full():
    driver = Archiving(rules=10)
    driver.worker(slots=100)
    driver.do(SetArchive(TINY._replace(block_rows=20, page_postings=64)))
    end(driver, *map(str, range(40)), fails=True)
    driver.do(BeginTerm("n1", memory_bytes_max=driver.machine.bytes_used * 17))
    while not hasattr(
        driver.submit(f"w{driver.index}", queue="idle", payload=bytes(500)), "refusal"
    ):
        pass

    driver.do(RetryDead("o"))

    operation = driver.machine.answer(GetOperation("o"))
    assert (operation.is_finished, operation.is_cut_short, operation.total) == (True, True, 40)
    assert driver.do(Retry("39")).refusal is Refusal.CLUSTER_FULL
    assert driver.archive.tasks == 40 - operation.done


def test_a_bulk_retry_keeps_the_order_and_skips_what_has_changed(driver, monkeypatch):
    monkeypatch.setattr(archived_tasks, "BYTES_MAX", 1)
    end(driver, *"abcde", fails=True)
    retry = looked_up(driver, Retry("a"))
    driver.entry(RetryDead("o"))
    (stale,) = planned(driver.machine)
    driver.entry(retry)

    driver.entry(stale, stale)
    driver.fail("a", retry=False)

    assert (driver.held(), driver.machine.answer(GetOperation("o")).done) == (list("bcde"), 4)
    assert driver.machine.answer(archived_tasks.PlanAction()) is None


def test_a_retried_dependant_learns_how_its_archived_dependencies_ended(driver):
    driver.submit("a", "b")
    driver.submit("c", "c2", depends_on=("a", "b"))  # Kept tasks fill a block of their own.
    driver.fail("a", retry=False, error="long " * 600)
    driver.complete("b")
    end(driver, "d", fails=True)
    end(driver, "e")
    assert [driver.is_archived(id_) for id_ in "abc"] == [True] * 3

    driver.entry(looked_up(driver, Retry("c")))
    driver.entry(planned(driver.machine)[0].command)  # Without its rows.
    driver.machine = load(msgpacked(dump(driver.machine)), driver.machine.state.bodies)
    driver.settle()

    assert driver.task("c").error == "its dependency a has failed"
    assert dict(driver.task("c").step_counts)["completed"] == 1


def test_a_dead_letter_that_holds_its_key_stays_in_memory(driver):
    end(driver, "a", fails=True, key="k", holds_key=True)
    end(driver, "b", "c", fails=True)

    assert [driver.is_archived(id_) for id_ in "abc"] == [False, True, True]
    assert [view.id for view in listed(driver, ListDead(limit=1))] == list("abc")


def test_a_list_of_dead_letters_passes_over_the_blocks_of_other_types(driver):
    end(driver, "a", "b", fails=True, type="mail")
    end(driver, "c", "d", fails=True, type="bill")

    assert all(map(driver.is_archived, "abcd"))
    assert [view.id for view in listed(driver, ListDead(type="bill"))] == ["c", "d"]


def test_the_large_bodies_of_older_rules_are_stored_apart():
    driver = Driver(3)
    driver.worker()
    driver.submit("a", payload=bytes(5_000))
    driver.complete("a", result=bytes(6_000))
    before = driver.task("a")

    driver.entry(RaiseVersion(NEWEST_VERSION), SetArchive(TINY._replace(after_ms=0)))

    assert driver.machine.state.of(Archive).blocks[1].body.size < 500
    assert driver.task("a") == before


def test_a_snapshot_carries_the_unwritten_data_of_archived_tasks(driver):
    end(driver, "a", "b", payload=b"1" * 1_000)
    loader = codec.StateMachineLoader()

    for frame in codec.dump_state_machine(driver.machine):
        loader.feed(frame)

    assert driver.is_archived("a")
    assert loader.finish().answer(GetTask("a")).payload == b"1" * 1_000


def test_a_search_reads_only_the_blocks_that_the_index_and_the_summaries_leave(driver):
    driver.do(SetArchive(TINY._replace(page_postings=100)))
    for name in "abcd":
        end(driver, name, name * 2, meta=(("customer", name),), type=name)
    driver.machine.state.bodies = Bodies()

    assert driver.machine.answer(CountTasks(OperationKind.DELETE, TaskFilter())) == (8, None)
    for query in (
        GetTask("c"),
        ListTasks(TaskFilter(meta=(("customer", "c"),))),
        ListTasks(TaskFilter(type="c")),
    ):
        with pytest.raises(BodiesMissing) as missing:
            driver.machine.answer(query)
        assert missing.value.bodies == (driver.archive.blocks[3].body,)


@pytest.mark.parametrize("common", [1, 100])
def test_short_steps_find_each_task_once_across_pages(driver, monkeypatch, common):
    monkeypatch.setattr(queries, "EXAMINED_MAX", 1)
    monkeypatch.setattr(block_filter, "COMMON_BLOCKS", common)
    for id_, number in zip("abcdefg", (511, 512, 513, 1_023, 1_024, 5_000, 5_119), strict=True):
        driver.machine.state.newest_number = number - 1
        driver.submit(id_, tenant="t")
    for id_ in "gaecfdb":
        driver.fail(id_, retry=False)
    driver.after(1_000)
    wanted = TaskFilter(tenant="t", text="broken")

    assert "".join(view.id for view in listed(driver, ListTasks(wanted))) == "gfedcba"
    assert "".join(view.id for view in listed(driver, ListDead())) == "gaecfdb"
    assert sum(len(share.times) for share in listed(driver, ListCauses(wanted))) == 7
    for counted in (wanted, TaskFilter()):
        assert sum(pages(driver, CountTasks(OperationKind.RETRY, counted))) == 7
    driver.do(ActOnTasks("o", OperationKind.RETRY, wanted))
    assert driver.held() == list("abcdefg")


def test_a_wrong_count_is_noticed(driver):
    driver.archive.keys += 1

    assert check(driver.machine) == ["the archive's keys are 1, expected 0"]


def test_the_status_of_an_archived_task_is_read_unless_the_archive_is_skipped(driver):
    end(driver, "a", "b")

    assert driver.machine.answer(GetStatus("a")).status == "completed"
    assert driver.machine.answer(GetStatus("a", skips_archive=True)) is None


def test_a_body_that_rows_share_is_counted_once(driver):
    end(driver, "a", payload=bytes(50_000), archives=False)
    task = driver.machine.state.task("a")

    assert 50_000 < dict(blocks.write([task, task]).sizes)["default"] < 60_000


def test_a_term_on_many_pages_of_the_index_is_found_in_all_blocks(driver, monkeypatch):
    monkeypatch.setattr(block_filter, "COMMON_BLOCKS", 1)
    end(driver, *"abcdefghijkl", tenant="t")

    assert len(list(listed(driver, ListTasks(TaskFilter(tenant="t"))))) == 12


def test_a_hash_matches_only_at_the_start_of_a_posting():
    assert blocks_in(b"-mark".ljust(POSTING_BYTES), b"mark") == []


def test_no_block_is_written_if_all_staged_tasks_are_gone(driver):
    end(driver, "a", fails=True)
    driver.do(RemoveDead("a"))
    (section,) = driver.archive.staged

    sealing._seal(driver.machine.state, section)

    assert not driver.archive.blocks
