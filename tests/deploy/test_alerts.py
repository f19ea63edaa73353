"""Each alert fires on the metrics of real nodes in the state that it is about, and not before.

A case takes a sound cluster into that state. Where `quorate doctor` has a check for the same
state, it must find it too.
"""

from __future__ import annotations

import asyncio
import contextlib
import datetime as dt
import re
import shutil
import time
from collections.abc import Callable
from pathlib import Path
from typing import NamedTuple

import pytest

from quorate.base.errors import QuorateError
from quorate.cli.doctor.checks import examine
from quorate.cli.doctor.findings import Level
from quorate.cli.doctor.survey import survey
from quorate.client.client import Client
from quorate.cluster import host
from quorate.cluster.replication.upgrade import Upgrade
from quorate.cluster.state_machine.archive.records import Archive, ArchiveSettings
from quorate.cluster.state_machine.commands import Tick
from quorate.cluster.state_machine.read_only.problems import endless
from quorate.cluster.state_machine.read_only.wanted_slots import CountMissingSlots
from quorate.cluster.state_machine.tasks.queries import GetCounts
from quorate.gateway.access.authenticator import Authenticator
from quorate.gateway.access.tokens import digest_of, format_token, new_token, token_of
from quorate.node.backups import BackupSettings
from quorate.testing.clock import Clock
from quorate.testing.memory_host import MemoryHost
from tests.cluster.agreement.test_watchdog import forgets, odd, plant, raises
from tests.cluster.conftest import SlowDisk, a_task
from tests.cluster.test_lost_entries import copy_node2
from tests.cluster.test_scrubber import flip
from tests.cluster.test_upkeep_failures import bug
from tests.deploy.recordings import Recording, check_firing
from tests.paused_workflows import pause
from tests.served_nodes import ServedNodes, SlowSyncs, WrongClock, certificate
from tests.test_monitoring_files import RULES
from tests.waiting import wait_until

pytestmark = pytest.mark.slow

__all__ = ["plant"]

MIB = 1 << 20
IN_GATE = {"QuorateQueueNearlyFull"}


class Case(NamedTuple):
    alert: str
    arrange: Callable
    count: int  # How many instances of the alert fire. With 0, the state only looks similar.
    size: int
    doctor: str | None  # The check that finds the same state.
    goes_on: bool  # See `Recording.check`.
    options: dict


CASES: list[Case] = []


def case(alert, *, count=1, size=1, doctor=None, goes_on=False, **options):
    """Declare that a function takes a cluster with these settings into the state of *alert*."""

    def declare(arrange):
        CASES.append(Case(f"Quorate{alert}", arrange, count, size, doctor, goes_on, options))
        return arrange

    return declare


def has_its_quotas(replica):
    """Quotas apply only after the leader has written them to the log."""
    usage, settings = replica.usage(), replica.settings
    lacks_disk = settings.disk_bytes_max and not usage.stored_bytes_max
    lacks_memory = settings.memory_bytes_max and not usage.state_bytes_max
    return not (lacks_disk or lacks_memory)


def are_connected(nodes):
    return all(e.is_reachable for node in nodes.replicas.values() for e in node.status().members)


class Scene(ServedNodes):
    """A cluster with a worker, and its recording."""

    recording: Recording
    patch: pytest.MonkeyPatch
    plant: Callable
    worker: str

    async def begin(self):
        await self.start_all()
        await wait_until(lambda: all(map(has_its_quotas, self.replicas.values())))
        await wait_until(lambda: are_connected(self))
        await self.register()
        await self.recording.caught_up()
        await self.recording.scrape()

    async def register(self):
        _, worker = await self.call("POST", "/workers", queues=["served"], slots=4)
        self.worker = f"/workers/{worker['worker_id']}"

    async def submit(self, count=1, data=1, **options):
        tasks = [{"type": "t", "data": data, **options}] * count
        return (await self.call("POST", "/tasks/batch", tasks=tasks))[0]

    async def fill(self, count, data, **options):
        while await self.submit(count, data, **options) == 201:
            pass

    async def run(self, outcome, body, **options):
        assert await self.submit(queue="served", **options) == 201
        await self.end(outcome, body)

    async def end(self, outcome, body):
        (lease,) = (await self.call("POST", f"{self.worker}/lease", wait=10))[1]["tasks"]
        path = f"/tasks/{lease['id']}/{outcome}"
        assert (await self.call("POST", path, lease_token=lease["lease_token"], **body))[0] == 200

    def replace_node2_by_its_copy(self):
        shutil.rmtree(self.data / "node2")
        (self.data / "copy").rename(self.data / "node2")


# The cluster.


@case(".*", count=0, size=3, memory_bytes_max=64 * MIB, disk_bytes_max=256 * MIB)
async def ordinary_work_and_a_restart(nodes):
    await nodes.call("PUT", "/queues/served", max_length=10)
    for _ in range(3):
        await nodes.run("complete", {"result": 1})
    await nodes.run("fail", {"error": "once"})
    await nodes.call("GET", "/tasks/unknown")
    await nodes.restart(nodes.follower)
    await nodes.recording.caught_up()
    await wait_until(lambda: are_connected(nodes))


@case("ClusterDown", size=3)
@case("NoQuorum", size=3, doctor="quorum")
async def two_of_three_nodes_are_down(nodes):
    await nodes.stop(nodes.follower)
    await nodes.stop(nodes.follower)
    await wait_until(lambda: not any(each.status().has_quorum for each in nodes.replicas.values()))


@case("MemberUnreachable", size=3)
@case("NodeDown", size=3, doctor="nodes")
async def one_node_is_down(nodes):
    await nodes.stop(nodes.follower)
    await wait_until(lambda: not are_connected(nodes))


@case("ManyElections", size=3)
async def the_leader_changes_four_times(nodes):
    for _ in range(4):
        await nodes.replicas[nodes.leader].change_leader()
        await nodes.settled()
        await nodes.recording.scrape()


@case("NodeBehind", size=3, goes_on=True)
async def a_node_gets_no_entries(nodes):
    leader = nodes.replicas[nodes.leader]
    await nodes.restart(nodes.follower, secret=b"the secret of another cluster")
    await nodes.recording.scrape()
    for _ in range(400):
        await leader.propose(Tick())


@case("NodeDoesNotVote", size=3, doctor="nodes")
async def a_disk_is_an_older_copy_and_a_member_is_down(nodes):
    copy_node2(nodes)
    await nodes.restart("node2")
    records = nodes.replicas["node3"]._engine.memory.records
    await wait_until(lambda: any(each.node_id == "node2" and each.start == 2 for each in records()))
    await nodes.stop_all()
    nodes.replace_node2_by_its_copy()
    node = await nodes.start("node2")
    await nodes.start("node3")
    await wait_until(lambda: any(each.waits_for for each in node.status().members))


@case("TasksLost", size=3, doctor="disks")
async def a_majority_goes_on_without_tasks(nodes):
    await nodes.stop("node3")
    copy_node2(nodes)
    await wait_until(lambda: nodes.replicas["node1"].status().leader in ("node1", "node2"))
    assert await nodes.submit(10) == 201
    await nodes.stop_all()
    nodes.replace_node2_by_its_copy()
    await nodes.start("node2")
    await (await nodes.start("node3")).propose(a_task(), timeout_seconds=30)
    node = await nodes.start("node1")
    await wait_until(lambda: node.usage().lost_backups)


@case("BodiesMissing", doctor="disks", pack_bytes=3_000, body_cache_bytes=0, tail_entries=0)
async def the_only_copy_of_a_pack_is_gone(nodes):
    for number in range(10):
        await nodes.submit(data=str(number) * 1_000)
    node = nodes.replicas["node1"]
    await wait_until(lambda: len(node.bodies.memory.waiting) <= 1)
    await node._snapshots.take()
    min((nodes.data / "node1").glob("*.pack")).unlink()
    await nodes.call("GET", "/tasks")
    await wait_until(lambda: node.usage().missing_bodies)


@case("DiskDamaged", doctor="disks", scrub_seconds=0.1)
async def a_bit_of_a_snapshot_flips(nodes):
    node = nodes.replicas["node1"]
    await node._snapshots.take()
    flip(max((nodes.data / "node1").glob("*.snapshot")))
    await wait_until(lambda: node.usage().damaged_files)


@case("ClockWrong", size=3, doctor="clocks")
async def a_clock_is_a_minute_ahead(nodes):
    node = await nodes.restart(nodes.follower, host=WrongClock())
    await wait_until(lambda: node.status().clock_error_seconds > 50)


@case("DiskSlow", doctor="disks", goes_on=True)
async def syncs_take_a_fifth_of_a_second(nodes):
    nodes.patch.setattr(host, "sync_data", lambda _descriptor: time.sleep(0.2))
    await nodes.recording.scrape()
    for _ in range(2):
        await nodes.submit()


@case("DiskTooSlow", size=3, doctor="disks")
async def a_disk_stalls(nodes):
    disk = SlowDisk()
    node = await nodes.restart(nodes.follower, host=disk)
    await nodes.recording.caught_up()
    disk.may_write.clear()
    await nodes.replicas[nodes.leader].propose(a_task())
    await wait_until(lambda: node.status().is_disk_too_slow)
    return disk.may_write.set


@case("LeaderDiskSlow", size=3)
async def only_the_disk_of_the_leader_is_slow(nodes):
    disk = SlowSyncs()
    node = await nodes.restart(nodes.follower, host=disk)
    await nodes.recording.caught_up()
    await node.change_leader(node.node_id)
    await nodes.settled()
    disk.seconds = 0.4
    while not node.status().slow_disk_transfers:
        await node.propose(a_task())
    disk.seconds = 0


@case("MemoryNearlyFull", doctor="space", memory_bytes_max=MIB)
async def waiting_tasks_have_used_nine_tenths_of_what_they_may(nodes):
    usage = nodes.replicas["node1"].usage
    while usage().unfinished_bytes < 0.88 * usage().unfinished_bytes_max:
        await nodes.submit(20, "x" * 400)


@case("MemoryNearlyFull", count=0, memory_bytes_max=MIB)
@case("TasksEvicted", doctor="space", memory_bytes_max=MIB)
async def finished_tasks_fill_the_memory(nodes):
    for _ in range(20):
        assert await nodes.submit(100, "x" * 400, ttl=0.001) == 201
        await wait_until(lambda: nodes.replicas["node1"].usage().unfinished_bytes < 20_000)


@case("ClusterFull", disk_bytes_max=16 * MIB)
@case("DiskNearlyFull", doctor="space", disk_bytes_max=16 * MIB)
async def waiting_tasks_fill_the_disk_quota(nodes):
    await nodes.fill(1, "x" * 400_000)


@case("DeadLettersFillCluster", doctor="tasks", disk_bytes_max=16 * MIB)
async def dead_letters_take_over_half_of_the_disk(nodes):
    usage = nodes.replicas["node1"].usage
    while usage().protected_stored_bytes < 0.55 * usage().unfinished_stored_bytes_max:
        await nodes.run("fail", {"error": "always"}, data="x" * 400_000, max_attempts=1)


@case("DiskOverQuota")
async def the_quota_is_lowered_below_the_waiting_tasks(nodes):
    for _ in range(3):
        await nodes.submit(1, "x" * 900_000)
    await nodes.restart("node1", disk_bytes_max=2 * MIB)


@case("NodeTooSmall", doctor="space", disk_bytes_max=256 * MIB)
async def a_node_measures_less_room_than_before(nodes):
    await nodes.restart("node1", disk_bytes_max=128 * MIB, is_disk_measured=True)
    await nodes.recording.caught_up()


@case("DiskSpaceLow", doctor="space")
async def the_disk_is_far_smaller_than_the_quota(nodes):
    node = await nodes.restart("node1", disk_bytes_max=20 * shutil.disk_usage(nodes.data).total)
    await wait_until(lambda: node.usage().disk_quotas)


@case("ManyIdempotencyKeys", memory_bytes_max=MIB)
async def keys_take_most_of_the_memory(nodes):
    await submit_keys(nodes, lambda usage: usage.unfinished_bytes > 0.6 * MIB)


@case("ManyIdempotencyKeys", disk_bytes_max=12 * MIB, archive=ArchiveSettings(after_ms=0))
async def archived_keys_take_most_of_the_disk(nodes):
    archive = nodes.replicas["node1"].machine.state.of(Archive)
    await submit_keys(
        nodes, lambda usage: archive.key_bytes > 0.55 * usage.unfinished_stored_bytes_max
    )


async def submit_keys(nodes, is_enough):
    task, number = {"type": "t", "data": 1, "ttl": 0.001, "retention": 0}, 0
    while not is_enough(nodes.replicas["node1"].usage()):
        tasks = [task | {"idempotency_key": f"{number}-{each}"} for each in range(128)]
        await nodes.call("POST", "/tasks/batch", tasks=tasks)
        number += 1


@case("RequestsRefused", backlog_commands=4)
async def a_single_burst_overloads_the_node(nodes):
    assert 429 in await asyncio.gather(*[nodes.submit() for _ in range(30)])


@case("RequestsRefused")
async def a_queue_without_metrics_of_its_own_is_full(nodes):
    tasks = [{"type": "t", "data": 1, "queue": f"a{number}"} for number in range(100)]
    await nodes.call("POST", "/tasks/batch", tasks=tasks)
    await nodes.call("PUT", "/queues/z", max_length=2)
    await nodes.fill(1, 1, queue="z")


@case("BackupFailing", doctor="backups")
@case("BackupOld", doctor="backups")
async def the_backup_directory_cannot_be_made(nodes):
    (nodes.data / "file").touch()
    await nodes.restart("node1", backups=BackupSettings(nodes.data / "file" / "backups", 0.1, 1))

    async def is_overdue():
        return (await nodes.call("GET", "/cluster"))[1]["backup_age_seconds"] > 0.3

    await wait_until(is_overdue)


@case("CertificateExpires", doctor="certificates")
async def a_certificate_has_three_days_left(nodes):
    await nodes.restart("node1", tls=certificate(nodes.data, "node1", days=3))


async def use_a_token(nodes, *, days):
    token, path = new_token(), nodes.data / "tokens.toml"
    expires = (dt.datetime.now(dt.UTC) + dt.timedelta(days=days)).isoformat()
    path.write_text(
        format_token(token_of("prometheus", digest_of(token), ["monitor"], (), expires))
    )
    nodes.http.headers["Authorization"] = f"Bearer {token}"
    nodes.patch.setenv("QUORATE_TOKEN", token)
    await nodes.restart("node1", tokens=Authenticator(path))


@case("TokenExpires", doctor="tokens")
async def a_token_has_three_days_left(nodes):
    await use_a_token(nodes, days=3)


@case("TokenExpires", count=0)
async def a_token_has_a_month_left(nodes):
    await use_a_token(nodes, days=30)


@case("CertificateExpires", count=0)
async def a_certificate_has_a_month_left(nodes):
    await nodes.restart("node1", tls=certificate(nodes.data, "node1", days=30))


@case("InMaintenance", size=3, doctor="maintenance")
async def the_maintenance_mode_is_left_on(nodes):
    await nodes.call("POST", "/maintenance/begin")


@case("TypeRefused", size=3, doctor="maintenance")
async def a_type_stays_refused(nodes):
    await nodes.call("POST", "/maintenance/refuse", type="t")


@case("UpkeepFails", doctor="maintenance")
async def the_upkeep_has_a_bug(nodes):
    nodes.patch.setattr(Upgrade, "poll", bug)
    await wait_until(lambda: nodes.replicas["node1"].upkeep_failures.count)


@case("NodeHalted", count=3, size=3, doctor="hashes")
async def an_entry_raises_on_all_nodes(nodes):
    nodes.plant(raises)
    with contextlib.suppress(QuorateError):
        await nodes.replicas[nodes.leader].propose(odd())
    await wait_until(lambda: all(each.status().trouble for each in nodes.replicas.values()))


@case("BugRecorded", size=3, doctor="hashes")
async def a_node_diverges_and_heals(nodes):
    victim = nodes.replicas[nodes.follower]
    nodes.plant(forgets, victim)
    await nodes.replicas[nodes.leader].propose(odd())
    await wait_until(lambda: victim.status().heals and not victim.status().trouble)


@case("NodeDiverged", size=3, doctor="hashes")
async def a_node_diverges_twice(nodes):
    await a_node_diverges_and_heals(nodes)
    await nodes.replicas[nodes.leader].propose(odd("odd-2"))
    replicas = nodes.replicas.values()
    await wait_until(lambda: any(each.usage().evidence_files == 2 for each in replicas))


@case("NodesDisagree", count=2, size=2, doctor="hashes")
async def one_of_two_nodes_diverges(nodes):
    nodes.plant(forgets, nodes.replicas[nodes.follower])
    await nodes.replicas[nodes.leader].propose(odd())
    await wait_until(lambda: all(each.status().trouble for each in nodes.replicas.values()))


# Tasks.


@case("NoWorkers", count=0)
async def the_workers_are_scaled_to_zero(nodes):
    await nodes.submit(delay=3_600)
    await nodes.call("DELETE", nodes.worker)


@case("NoWorkers", size=3)
async def the_last_worker_leaves(nodes):
    await nodes.submit()
    await nodes.call("DELETE", nodes.worker)
    for replica in nodes.replicas.values():
        await replica.read(GetCounts())  # Every node must have applied it before the scrape.


@case("QueueWithoutWorkers")
@case("TasksWaitLong", size=3)
async def no_worker_serves_a_queue(nodes):
    await nodes.submit(queue="forgotten")


@case("TasksWaitLong", count=0)
async def tasks_wait_for_their_time_or_in_a_paused_queue(nodes):
    await nodes.call("POST", "/queues/held/pause")
    await nodes.submit(queue="held")
    await nodes.submit(queue="later", delay=3_600)


@case(".*", count=0)
async def tasks_wait_for_a_rate_that_two_queues_share(nodes):
    await nodes.call("PUT", "/limits/slow", rate={"count": 1, "seconds": 3_600})
    await nodes.run("complete", {"result": 1}, limits={"slow": 1})
    for queue in ("served", "other"):
        await nodes.submit(5, queue=queue, limits={"slow": 1})


@case(".*", count=0)
async def tasks_wait_for_a_key_and_a_concurrency_limit(nodes):
    await nodes.call("PUT", "/limits/single", concurrency=1)
    await nodes.submit(5, queue="served", limits={"single": 1})
    await nodes.submit(5, queue="served", key="k")
    await nodes.call("POST", f"{nodes.worker}/lease", wait=10, max=4)


@case("TasksWaitLong")
async def a_rate_has_room_again_but_no_worker_asks(nodes):
    await nodes.call("PUT", "/limits/fast", rate={"count": 2, "seconds": 1})
    await nodes.submit(5, queue="served", limits={"fast": 1})
    await nodes.run("complete", {"result": 1}, limits={"fast": 1})
    machine = nodes.replicas["node1"].machine
    await wait_until(lambda: machine.answer(CountMissingSlots(("served",)))["served"])


@case("QueueWithoutWorkers")
async def all_slots_of_a_queue_are_blocked(nodes):
    await nodes.submit(queue="served")
    await nodes.call("POST", f"{nodes.worker}/heartbeat", blocked_slots=4)


@case("TasksFail", size=3)
async def a_task_fails_for_good(nodes):
    await nodes.run("fail", {"error": "always"}, max_attempts=1)


@case("TasksPaused", doctor="tasks")
async def a_step_pauses(nodes):
    async with Client(nodes.urls["node1"]) as client:
        await pause(client, "served")


@case("ChildrenFailed", doctor="tasks")
async def a_child_fails_while_its_parent_runs(nodes):
    async def lease():
        (leased,) = (await nodes.call("POST", f"{nodes.worker}/lease", wait=10))[1]["tasks"]
        return leased["id"], leased["lease_token"]

    await nodes.submit(queue="served")
    parent, token = await lease()
    steps = [{"name": "bill", "task": {"type": "bill", "data": 1, "queue": "served"}}]
    status, answer = await nodes.call(
        "POST", f"/tasks/{parent}/steps", lease_token=token, steps=steps
    )
    assert status == 200, answer
    child, token = await lease()
    await nodes.call("POST", f"/tasks/{child}/fail", lease_token=token, error="no", retry=False)


@case("TasksExpire")
async def a_task_outlasts_its_ttl(nodes):
    _, task = await nodes.call("POST", "/tasks", type="t", data=1, ttl=0.001)
    await nodes.call("GET", f"/tasks/{task['id']}?wait=30")


@case("AttemptsFail", goes_on=True)
async def three_of_four_attempts_fail(nodes):
    await nodes.run("complete", {"result": 1})
    for _ in range(3):
        await nodes.run("fail", {"error": "often"}, backoff={"initial": 600, "max": 600})


@case(".*", count=0, goes_on=True)
async def tasks_poll_with_retry(nodes):
    for _ in range(3):
        await nodes.run("fail", {"error": "Retry: not yet", "retry_after": 600}, max_attempts=60)


@case("TasksFail", count=2)
async def two_types_fail_for_good(nodes):
    for name in ("resize", "upload"):
        await nodes.run("fail", {"error": "always"}, max_attempts=1, type=name)


@case("StartsRefused", size=3, goes_on=True)
@case("StartsRefused", count=0)
async def a_worker_refuses_a_task(nodes):
    await nodes.run("fail", {"error": "no fit", "started": False})
    for replica in nodes.replicas.values():
        await replica.read(GetCounts())


@case("QueueNearlyFull", size=3)
async def ready_tasks_fill_a_queue(nodes):
    await nodes.call("PUT", "/queues/short", max_length=10)
    await nodes.fill(1, 1, queue="short")


@case("QueueNearlyFull")
async def delayed_tasks_fill_a_queue(nodes):
    await nodes.call("PUT", "/queues/short", max_length=10)
    await nodes.fill(1, 1, queue="short", delay=3_600)


@case("QueueNearlyFull")
async def retries_fill_a_queue(nodes):
    await nodes.call("PUT", "/queues/served", max_length=3)
    for _ in range(3):
        await nodes.run("fail", {"error": "later"}, backoff={"initial": 3_600})


@case("WorkIsStuck", doctor="tasks")
async def all_tasks_of_a_type_retry(nodes):
    for _ in range(3):
        await nodes.run("fail", {"error": "down"}, backoff={"initial": 3_600})


@case("SlotsBlocked", doctor="workers")
async def a_handler_does_not_stop(nodes):
    assert (await nodes.call("POST", f"{nodes.worker}/heartbeat", blocked_slots=1))[0] == 200


async def clock_of(nodes):
    await nodes.stop("node1")
    memory = MemoryHost()
    clock = Clock(await nodes.start("node1", host=memory), memory)
    await nodes.recording.caught_up()
    await nodes.register()
    return clock


async def let_pass(clock, seconds):
    end_ms = await clock.tick() + seconds * 1000
    while await clock.tick() < end_ms:
        await clock.skip_towards(end_ms)


async def under_a_rate(nodes, arrivals):
    clock = await clock_of(nodes)
    await nodes.call("PUT", "/queues/served", rate={"count": 1, "seconds": 50})
    for count in arrivals:
        if count:
            await nodes.submit(count, queue="served", tenant="big")
        await nodes.end("complete", {"result": 1})
        await let_pass(clock, 55)
    await nodes.end("complete", {"result": 1})


@case("WorkIsStuck", doctor="workers")
async def a_rate_is_below_the_inflow(nodes):
    await under_a_rate(nodes, [5] * 7)


@case(".*", count=0)
async def a_burst_waits_for_a_rate(nodes):
    await under_a_rate(nodes, [30] + [0] * 6)


@case("WorkIsStuck", doctor="tasks")
async def a_task_snoozes_without_end(nodes):
    for name in ("BOUND_MIN_MS", "NO_HISTORY_MS"):  # `Clock` skips no cluster time.
        nodes.patch.setattr(endless, name, 1)
    await nodes.submit(queue="served")
    for seconds in (0.01, 0.01, 0.01, 0.01, 600):
        await nodes.end("fail", {"error": "not yet", "retry_after": seconds, "counts": False})


@case("WorkIsStuck", doctor="tasks")
async def a_signal_is_misspelt(nodes):
    clock = await clock_of(nodes)
    _, worker = await nodes.call("POST", "/workers", queues=["orders"], steps=True, replay=4)
    nodes.worker = f"/workers/{worker['worker_id']}"
    _, task = await nodes.call("POST", "/tasks", type="t", data=1, queue="orders")
    await nodes.call("POST", f"/tasks/{task['id']}/signals/payed", data=1)
    await nodes.end("suspend", {"until": [["signal:paid#1"]], "replay": 4})
    await let_pass(clock, 601)


@case("ScheduleWithoutTask")
async def the_last_task_of_a_schedule_still_waits(nodes):
    clock = await clock_of(nodes)
    schedule = {"every": 600, "overlap": "skip", "task": {"type": "t", "data": 1}}
    await nodes.call("PUT", "/schedules/often", **schedule)

    async def has_skipped():
        await clock.skip_towards(await clock.tick() + 600_000)
        return (await nodes.call("GET", "/schedules/often"))[1]["skipped"]

    await wait_until(has_skipped)


@pytest.mark.long
async def test_a_dead_letter_that_fails_again_after_a_resume_fires_again(tmp_path):
    async def metrics():
        async with nodes.http.get(f"{nodes.urls['node1']}/metrics") as response:
            return await response.text()

    async with Scene(tmp_path, 1, lease_seconds=6_000) as nodes:
        nodes.recording = Recording(nodes)
        await nodes.begin()
        clock = await clock_of(nodes)
        await nodes.run("fail", {"error": "always"}, max_attempts=1)
        failed = await metrics()
        await let_pass(clock, 660)
        old = await metrics()
        (dead,) = (await nodes.call("GET", "/tasks?status=failed"))[1]["tasks"]
        await nodes.call("POST", f"/tasks/{dead['id']}/resume")
        await nodes.end("fail", {"error": "always"})
        again = await metrics()

    fires = {"QuorateTasksFail": "warning"}
    check_firing(tmp_path, [(failed, 2, fires), (old, 20, {}), (again, 2, fires)])


def test_each_alert_has_a_case():
    alerts = set(re.findall(r"alert: (\w+)", RULES))

    assert {each.alert for each in CASES if each.count} == alerts


@pytest.mark.parametrize(
    "given",
    [
        pytest.param(
            each,
            id=f"{each.alert}-{each.arrange.__name__}",
            marks=pytest.mark.slow
            if each.alert in IN_GATE and each.size == 1
            else pytest.mark.long,
        )
        for each in CASES
    ],
)
async def test_an_alert_fires_in_its_state_only(given: Case, tmp_path: Path, monkeypatch, plant):
    async with Scene(tmp_path, given.size, lease_seconds=600, **given.options) as nodes:
        nodes.recording, nodes.patch, nodes.plant = Recording(nodes), monkeypatch, plant
        await nodes.begin()

        release = await given.arrange(nodes)
        await nodes.recording.scrape()
        found = await survey(list(nodes.urls.values()), timeout_seconds=30, with_log=False)
        if release:
            release()

    nodes.recording.check(tmp_path, given.alert, given.count, goes_on=given.goes_on)
    failed = {each.check for each in examine(found) if each.level in (Level.WARNING, Level.ERROR)}
    assert given.doctor in {None, *failed}
