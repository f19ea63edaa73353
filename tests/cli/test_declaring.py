"""What a worker's code declares is in force, without `quorate apply`."""

from __future__ import annotations

import asyncio
from itertools import pairwise

import pytest

from quorate import (
    BlockingClient,
    Client,
    Encrypted,
    Limit,
    Queue,
    Worker,
    WorkerSettings,
    schedule,
    task,
)
from quorate.base.errors import ConfigurationError
from quorate.cli import declaring
from quorate.cli.applying import ApplyOptions, apply_declarations, apply_turn
from quorate.cli.declaring import Declarer
from quorate.client.errors import InvalidRequest, WorkerLost
from quorate.gateway.access.tokens import digest_of, format_token, new_token, token_of
from quorate.testing.cluster import MemoryCluster
from tests.waiting import until
from tests.worker.loading.programs import write_program

pytestmark = pytest.mark.slow

ADVICE = "Run `apply`, with your --application if you give one"


def report(type_="report", *, every=3_600, name=None, **options):
    handler = task(type_, **options)(lambda: None)
    return schedule(every=every, name=name)(handler) if every else handler


def pay(type_="pay"):
    def charge(card: Encrypted[str]):
        pass

    return task(type_)(charge)


class Deployed:
    """A session whose declarations take one step at each `settle`."""

    def __init__(self, client, objects, module):
        self.client, self.declarer = client, Declarer({module: objects}, "apply")
        self.types = [item.name for item in objects if hasattr(item, "schedules")]

    async def start(self):
        await self.declarer.set_new_rules(self.client)
        session = await self.client.call("register", {"queues": ["default"], "types": self.types})
        self.id = session["worker_id"]
        await self.settle()
        return self

    async def settle(self):
        return await self.declarer.attempt(self.client, self.id)

    async def stop(self):
        await self.client.call("leave", {"id": self.id})


@pytest.fixture
async def client(quorate_cluster):
    async with Client(quorate_cluster.url) as client:
        yield client


@pytest.fixture
def start(client):
    return lambda *objects, module="shop", by=client: Deployed(by, objects, module).start()


async def intervals(client):
    return {each["name"]: each["every"] for each in await client.schedules()}


async def problems(client):
    listed = (await client.problems())["problems"]
    return [each["subject"] for each in listed if each["kind"] == "unapplied"]


async def apply(client, *objects, **options):
    applying = apply_declarations(client, {"shop": objects}, ApplyOptions(**options))
    return [(each.name, each.change) async for each in applying]


def test_a_worker_alone_runs_the_schedule_of_its_module(quorate_cluster, command_line, tmp_path):
    write_program(tmp_path, {"shop/a.py": "@schedule(every=1)\n@task\ndef report(): pass"})

    url = quorate_cluster.url

    with command_line.running("worker", "shop.*", "--url", url), BlockingClient(url) as client:
        until(lambda: list(client.tasks(type="shop.a.report", status="completed")))

        assert client.schedule("shop.a.report")["owners"] == ["@worker:shop.*"]


async def test_a_deployment_takes_effect_when_its_last_old_worker_has_gone(client, start):
    old = [await start(report(every=60)), await start(report(every=60))]
    new = await start(report(every=120))
    seen = []

    for worker in old:
        await worker.stop()
        seen.append((await new.settle(), await intervals(client)))

    assert seen == [(False, {"report": 60}), (True, {"report": 120})]


async def test_an_old_worker_s_restart_undoes_nothing_but_a_rollback_works(client, start):
    await (await start(report(every=60), Limit("crm", concurrency=1))).stop()
    new = await start(report(every=120), Limit("crm", concurrency=2))
    old = await start(report(every=60), Limit("crm", concurrency=1))
    restarted = await intervals(client), (await client.limit("crm"))["concurrency"]

    await new.stop()
    await old.settle()

    assert restarted == ({"report": 120}, 2)
    assert await intervals(client) == {"report": 60}
    assert (await client.limit("crm"))["concurrency"] == 1


async def test_a_change_by_hand_lasts_until_the_declarations_change(client, start):
    await (await start(report(), Queue("mail", weight=2))).stop()
    await client.set_queue("mail", weight=9)

    await (await start(report(), Queue("mail", weight=2))).stop()
    kept = (await client.queue("mail"))["settings"]["weight"]
    await start(report(), Queue("mail", weight=3))

    assert (kept, (await client.queue("mail"))["settings"]["weight"]) == (9, 3)


async def test_only_the_schedules_of_served_handlers_are_removed(client, start):
    await (await start(report("a"), report("b", every=60), Limit("crm", concurrency=1))).stop()

    new = await start(report("a", every=None))
    left, reported = await intervals(client), await problems(client)
    await client.delete_schedule("b")

    assert (left, (await client.limit("crm"))["concurrency"]) == ({"b": 60}, 1)
    assert reported[0].endswith("Run `quorate schedules delete b`")
    assert (await new.settle(), await problems(client)) == (True, [])


async def test_a_renamed_module_takes_over_a_paused_schedule_and_gives_it_back(client, start):
    old = await start(report("shop.report"))
    await client.pause_schedule("shop.report")
    renamed = report("jobs.report", former_names=["shop.report"])
    await client.call(
        "set_type_options", {"options": {"jobs.report": {"aliases": ["shop.report"]}}}
    )
    new = await start(renamed, module="jobs")
    seen = [await client.schedules()]

    await old.stop()
    await new.settle()
    seen.append(await client.schedules())
    await new.stop()
    await start(report("shop.report"))
    seen.append(await client.schedules())

    names = ["shop.report", "jobs.report", "shop.report"]
    assert [(only["name"], only["paused"]) for (only,) in seen] == [(name, True) for name in names]


async def test_a_rename_waits_for_the_last_run_and_meanwhile_undoes_nothing(client, start):
    await (await start(report(name="old"))).stop()
    run = await client.run_schedule("old")
    new = await start(report(name="new"), Limit("crm", concurrency=1))
    await client.set_limit("crm", concurrency=9)
    waiting = await new.settle(), [*await intervals(client)], await problems(client)

    await client.cancel(run["id"])

    assert waiting == (False, ["old"], [])
    assert (await new.settle(), [*await intervals(client)]) == (True, ["new"])
    assert (await client.limit("crm"))["concurrency"] == 9


async def test_a_schedule_of_two_modules_goes_when_one_drops_it_from_the_handler(client, start):
    await (await start(report())).stop()
    await (await start(report(), module="app")).stop()

    await start(report(every=None))

    assert await intervals(client) == {}


async def test_two_applications_with_a_module_of_one_name_ignore_each_other(client, start, caplog):
    caplog.set_level("INFO")
    shop = await start(report("shop.a", queue=Queue("shop", weight=2)))
    blog = await start(report("blog.a", queue="blog"))
    both = await intervals(client)
    await shop.stop()
    await blog.stop()
    await start(report("blog.a", queue="blog", every=60))

    assert both == {"blog.a": 3_600, "shop.a": 3_600}
    assert (await intervals(client), await problems(client)) == (both | {"blog.a": 60}, [])
    assert "kept" not in caplog.text


async def test_a_stub_in_another_module_leaves_the_schedule_of_its_type_alone(client, start):
    @task("report")
    def stub(): ...

    await start(report())

    await start(stub, module="blog")

    assert [*await intervals(client)] == ["report"]


async def test_a_renamed_function_waits_although_no_type_is_the_same(client, start):
    await start(report("a"))

    await start(report("b"))

    assert [*await intervals(client)] == ["a"]


async def test_a_new_handler_neither_waits_nor_undoes_a_change_by_hand(client, start):
    await start(report(), Queue("mail", weight=2))
    await client.set_queue("mail", weight=9)

    new = await start(report(), Queue("mail", weight=2), report("b", every=None, queue="b"))

    assert (await new.settle(), (await client.queue("mail"))["settings"]["weight"]) == (True, 9)


async def test_a_rollback_restores_what_a_renamed_module_has_dropped(client, start):
    await (await start(report())).stop()
    await (await start(report(every=None), module="jobs")).stop()
    dropped = await intervals(client)

    await start(report())

    assert (dropped, await intervals(client)) == ({}, {"report": 3_600})


@pytest.mark.parametrize(("types", "status"), [(["other"], "cancelled"), (["new"], "pending")])
async def test_a_task_that_no_worker_serves_does_not_stall_a_rolled_back_schedule(
    client, start, types, status
):
    await (await start(report("new", name="nightly", former_names=["old"]))).stop()
    run = await client.run_schedule("nightly")
    await client.call("register", {"queues": ["default"], "types": types})

    await start(report("old", name="nightly"))

    assert (await client.task(run["id"]))["status"] == status


async def test_the_hint_at_a_kept_item_leaves_the_module_to_its_workers(start, caplog):
    caplog.set_level("INFO")
    await (await start(report(), Queue("mail", weight=2))).stop()

    await start(report())

    assert "`quorate queues set mail --reset` removes it" in caplog.text
    assert "--prune" not in caplog.text


@pytest.mark.parametrize("every", [60, 120])
async def test_a_forgotten_application_is_named(client, every):
    await apply(client, report(every=60), application="blog")

    with pytest.raises(ConfigurationError, match="add --application blog"):
        await apply(client, report(every=every))


async def test_the_notes_of_apply_say_whose_an_item_may_be(client):
    async def notes(*objects, **options):
        applying = apply_declarations(client, {"shop": objects}, ApplyOptions(**options))
        return {each.name: each.note async for each in applying}

    await apply(client, report())
    await apply(client, report(), application="blog")

    kept = await notes(report("other", every=None))
    disowned = await notes(report(every=None), application="blog", prune=True)

    assert (
        kept["report"] == "not declared here; if it is yours, --prune --take-over shop removes it"
    )
    assert disowned["report"].endswith("so it goes on; if that is yours too, add --take-over shop")


@pytest.mark.parametrize(
    "options",
    [
        {"catch_up": "al"},
        {"overlap": "no"},
        {"every": 0.5},
        {"jitter": 86_401},
        {"starts_at": "today"},
        {"starts_at": "2030-01-02T00:00:00Z", "ends_at": "2030-01-01T00:00:00Z"},
        {"name": "two words"},
    ],
    ids=str,
)
async def test_an_option_that_a_node_refuses_is_refused_where_it_is_written(client, options):
    body = {"name": "report", "every": 60} | options

    with pytest.raises(InvalidRequest):
        await client.call("put_schedule", body | {"task": {"type": "report"}})
    with pytest.raises(ValueError, match=f"the option {[*options][-1]} of a schedule must"):
        schedule(**body)


def test_the_check_of_a_worker_refuses_the_task_of_a_schedule(command_line, tmp_path):
    write_program(tmp_path, {"shop/a.py": "@schedule(every=9)\n@task(priority=99)\ndef a(): pass"})

    done = command_line.run("worker", "shop.a", "--check")

    assert (done.returncode, "task.priority must" in done.stderr) == (2, True)


async def test_a_lowered_limit_holds_from_the_first_task(
    quorate_cluster, client, start, command_line, tmp_path
):
    code = (
        "import time\nfrom quorate import Queue\n"
        "@task('resize', queue=Queue('images', max_concurrency=1))\n"
        "def resize(): return [time.monotonic(), sum(range(10**6)), time.monotonic()]"
    )
    write_program(tmp_path, {"shop/a.py": code})
    await (await start(Queue("images", max_concurrency=4), module="shop.a")).stop()
    handles = [await client.submit("resize", {}, queue="images") for _ in range(4)]

    await asyncio.to_thread(
        command_line.run, "worker", "shop.a", "--burst", "--url", quorate_cluster.url
    )

    runs = sorted([await handle.result(timeout=1) for handle in handles])
    assert all(first[-1] < second[0] for first, second in pairwise(runs))


async def test_a_worker_that_has_gone_changes_nothing(client, start):
    gone = await start(report(every=60))
    await gone.stop()
    await start(report(every=120))

    with pytest.raises(WorkerLost):
        await apply_turn(client, {"shop": [report(every=60)]}, gone.declarer._options, gone.id)

    assert await intervals(client) == {"report": 120}


@pytest.mark.parametrize("application", [None, "store"])
async def test_what_quorate_apply_has_taken_over_is_only_reported(client, start, application):
    await (await start(report(every=60))).stop()
    changes = await apply(client, report(every=120), application=application)

    worker = await start(report(every=180))
    reported = await intervals(client), await problems(client)
    await apply(client, report(every=180), application=application)

    assert changes == [("report", "updated")]
    assert reported == ({"report": 120}, [f"schedule report. {ADVICE}"])
    assert (await worker.settle(), await problems(client)) == (True, [])


async def test_owning_a_type_is_enough_to_keep_the_workers_from_applying(client, start):
    await apply(client, report(every=None))

    await start(report())

    assert (await intervals(client), len(await problems(client))) == ({}, 1)


async def test_an_application_prunes_nothing_of_a_worker_with_such_a_module(client, start):
    await start(report())

    with pytest.raises(ConfigurationError, match="--take-over @worker:shop"):
        await apply(client, report("other", every=None), application="blog", prune=True)


async def test_a_mistake_is_a_problem_for_as_long_as_its_worker_lives(client, start, caplog):
    worker = await start(report(), Queue("mail", weight=2), Queue("mail", weight=3))
    reported = await problems(client)
    await worker.stop()

    assert reported == ["they cannot be applied, and `apply --dry-run` says why"]
    assert "the queue mail is declared twice" in caplog.text
    assert await problems(client) == []


async def test_a_deployment_that_never_ends_is_a_problem(client, start):
    await start(report(every=60))
    new = await start(report(every=120))
    early = await problems(client)

    new.declarer._waiting_polls = declaring.WAITING_POLLS_MAX
    await new.settle()

    assert (early, "other workers still have" in (await problems(client))[0]) == ([], True)


async def test_only_a_type_that_is_new_gets_its_rule_on_encryption(client, start):
    await client.submit("used", {"card": "clear"})
    await start(report("served", every=None), module="other")

    await (await start(pay("new"), pay("served"), pay("used"))).stop()
    await start(report("new", every=None), pay("served"), pay("used"))

    assert [rule["type"] for rule in (await client.call("encryption_rules"))["rules"]] == ["new"]
    assert await problems(client) == [f"encryption served, encryption used. {ADVICE}"]


def test_the_test_cluster_follows_a_deployment(quorate_cluster):
    for number in (1, 2):
        queue = Queue("mail", weight=number + 1)
        quorate_cluster.stop_workers()
        quorate_cluster.serve(
            report(name=f"v{number}", queue=queue), report("b", every=number * 60)
        )
        quorate_cluster.advance(1)

    with BlockingClient(quorate_cluster.url) as client:
        assert {each["name"]: each["every"] for each in client.schedules()} == {
            "b": 120,
            "v2": 3_600,
        }
        assert client.queue("mail")["settings"]["weight"] == 3


def test_a_limited_queue_holds_from_the_first_task(quorate_cluster):
    running, seen = [], []

    @task("resize", queue=Queue("images", max_concurrency=1))
    async def resize():
        running.append(None)
        await own_client.call("time")
        seen.append(len(running))
        running.pop()

    own_client = Client(quorate_cluster.url)
    for _ in range(4):
        resize.submit()

    async def work():
        async with own_client:
            await Worker([resize], WorkerSettings(urls=quorate_cluster.url, burst=True)).run()

    asyncio.run(work())

    assert seen == [1, 1, 1, 1]


@pytest.mark.parametrize(
    ("roles", "queues"), [(["work"], []), (["work"], ["default", "images"])], ids=["all", "some"]
)
async def test_with_a_worker_s_token_a_limited_queue_waits_for_quorate_apply(
    tmp_path, roles, queues
):
    token, admin = new_token(), new_token()
    entries = (
        token_of("w", digest_of(token), roles, queues),
        token_of("a", digest_of(admin), ["admin"], []),
    )
    (tmp_path / "tokens.toml").write_text("\n\n".join(map(format_token, entries)))
    handler = report(queue=Queue("images", max_concurrency=1))

    with MemoryCluster(tokens_file=tmp_path / "tokens.toml") as cluster:
        async with (
            Client(cluster.url, token=admin) as client,
            Client(cluster.url, token=token) as w,
        ):
            worker = Worker([handler], WorkerSettings(urls=cluster.url, token=token))
            running = asyncio.create_task(worker.run())
            await worker.joined()
            deployed = await Deployed(w, [handler], "shop").start()
            handle = await client.submit("report", {}, queue="images")
            waiting = await client.task(handle.id)
            listed = {
                each["kind"]: each["subject"] for each in (await client.problems())["problems"]
            }
            await apply(client, handler)
            await handle.result()
            is_settled = await deployed.settle()
            worker.stop()
            await running

    assert (waiting["status"], waiting["waiting_for"], is_settled) == ("pending", "queue", True)
    assert listed == {
        "unapplied": f"queue images, schedule report. {ADVICE}",
        "unknown_limit": "report in the queue images, with the limit of its queue",
    }
