"""Applying the limits, queues and schedules that modules declare, on a node in this process."""

from __future__ import annotations

import json

import pytest

from quorate import Client, Limit, Queue, Submission, schedule, task
from quorate.base.errors import ConfigurationError
from quorate.base.values.new_task import TypeOptions
from quorate.cli.applying import ApplyOptions, apply_declarations, apply_types
from tests.intervals import DECADE

pytestmark = pytest.mark.slow


def crm(count=10):
    return Limit("crm", rate=f"{count}/minute", per="tenant")


def scheduled(type_="report", cron="0 3 * * *", name=None, **options):
    return schedule(cron, name=name)(task(type_, **options)(lambda: None))


@pytest.fixture
async def client(quorate_cluster):
    async with Client(quorate_cluster.url) as opened:
        yield opened


async def apply(client, modules, **options):
    changes = apply_declarations(client, modules, ApplyOptions(**options))
    return [f"{each.kind} {each.name} {each.change}" async for each in changes]


async def owners(client):
    found = (*await client.limits(), *await client.queues(), *await client.schedules())
    return {each["name"]: each["owners"] for each in found}


async def test_declarations_are_created_once_and_then_updated(client):
    images = Queue("images", rate="1/2.5", tenant_weights={"acme": 2})
    shop = {"shop": [scheduled(limits={crm(): 2}, queue=images), Queue("plain")]}
    unchanged = ["limit crm", "queue images", "queue plain", "schedule report"]

    dry = await apply(client, shop, dry_run=True)
    assert await owners(client) == {}
    assert dry == await apply(client, shop)
    assert dry == [
        "limit crm created",
        "queue images created",
        "queue plain unchanged",
        "schedule report created",
    ]
    assert await apply(client, shop) == [f"{each} unchanged" for each in unchanged]
    assert await owners(client) == {"crm": ["shop"], "images": ["shop"], "report": ["shop"]}
    assert (await apply(client, {"shop": [crm(20)]}))[0] == "limit crm updated"
    assert (await client.limit("crm"))["rate"]["count"] == 20


async def test_pruning_leaves_a_limit_until_its_tasks_have_ended(client):
    await apply(client, {"shop": [crm()]}, application="a")
    handle = await client.submit("sync", limits={"crm": 1})

    dry = await apply(client, {"shop": []}, application="a", prune=True, dry_run=True)
    kept = await apply(client, {"shop": []}, application="a", prune=True)
    await client.cancel(handle.id)

    assert dry == kept == ["limit crm kept"]
    assert await apply(client, {"shop": []}, application="a", prune=True) == ["limit crm deleted"]


async def test_pruning_removes_only_what_the_modules_own(client):
    await client.set_limit("by-hand", concurrency=1)
    await client.put_schedule("customer-7", Submission("report"), every=DECADE)
    await apply(client, {"mail": [Limit("smtp", concurrency=1), crm()]})
    await apply(client, {"shop": [crm(), Queue("images", weight=2), scheduled()]})

    kept = await apply(client, {"shop": []})
    pruned = await apply(client, {"shop": []}, prune=True, taken_over=("shop",))

    assert kept == ["schedule report kept", "queue images kept", "limit crm kept"]
    assert pruned == ["schedule report deleted", "queue images deleted", "limit crm disowned"]
    assert await owners(client) == {
        "by-hand": [],
        "customer-7": [],
        "crm": ["mail"],
        "smtp": ["mail"],
    }


async def test_items_without_an_owner_are_adopted(client):
    await client.set_limit("crm", rate="10/minute", per="tenant")
    await client.set_queue("images", weight=5)

    changes = await apply(client, {"shop": [crm(), Queue("images", weight=2)]})

    assert changes == ["limit crm adopted", "queue images updated"]
    assert await owners(client) == {"crm": ["shop"], "images": ["shop"]}


@pytest.mark.parametrize(
    "new",
    [scheduled(name="nightly", cron="0 4 * * *"), scheduled("nightly", former_names=["report"])],
    ids=["by its name", "with its function"],
)
async def test_a_renamed_schedule_replaces_the_old_one_and_stays_paused(client, new):
    await apply(client, {"shop": [scheduled(), scheduled("other", "0 9 * * *")]}, application="a")
    await client.pause_schedule("report", note="holidays")

    changes = await apply(client, {"shop": [new]}, application="a")

    assert changes == ["schedule report renamed", "schedule nightly created", "schedule other kept"]
    shown = [(each["name"], each["paused"], each["note"]) for each in await client.schedules()]
    assert shown == [("nightly", True, "holidays"), ("other", False, None)]


async def test_a_pause_is_neither_passed_on_nor_dropped_by_a_guess(client):
    await apply(client, {"shop": [scheduled("cleanup")]}, application="a")
    await client.pause_schedule("cleanup")
    shop = {"shop": [scheduled("bill")]}

    with pytest.raises(ConfigurationError, match="quorate schedules delete cleanup"):
        await apply(client, shop, application="a", prune=True)
    await client.delete_schedule("cleanup")

    assert await apply(client, shop, application="a") == ["schedule bill created"]
    assert not (await client.schedule("bill"))["paused"]


async def test_a_schedule_keeps_its_name_while_a_run_would_overlap(client):
    await apply(client, {"old": [scheduled("old.report")]})
    run = await client.run_schedule("old.report")
    moved = {"new": [scheduled("report", "@yearly", former_names=["old.report"])]}

    assert await apply(client, moved) == ["schedule old.report updated"]
    (kept,) = await client.schedules()
    await client.cancel(run["id"])

    assert (kept["cron"], kept["task"]["type"], kept["owners"]) == ("@yearly", "report", ["new"])
    assert await apply(client, moved) == ["schedule old.report renamed", "schedule report created"]


async def test_a_declaration_can_move_to_another_module_and_change(client):
    await apply(client, {"shop": [crm()], "limits": []})

    assert await apply(client, {"shop": [], "limits": [crm(20)]}) == ["limit crm updated"]
    assert await owners(client) == {"crm": ["limits"]}


async def test_other_settings_for_an_item_of_other_modules_change_nothing(client):
    await apply(client, {"tasks": [scheduled()]})
    renamed = {"shop": [crm(), scheduled(cron="@hourly")]}

    with pytest.raises(ConfigurationError, match=r"report belongs to tasks.*--take-over tasks"):
        await apply(client, renamed)
    assert await owners(client) == {"report": ["tasks"]}

    await apply(client, renamed, taken_over=("tasks",))
    assert await owners(client) == {"crm": ["shop"], "report": ["shop"]}


async def test_named_applications_may_have_modules_of_the_same_name(client):
    await apply(client, {"tasks": [scheduled()]}, application="shop")
    await apply(client, {"tasks": [scheduled("other")]}, application="mail", prune=True)

    assert await owners(client) == {"other": ["mail:tasks"], "report": ["shop:tasks"]}


@pytest.mark.parametrize("dry_run", [False, True])
@pytest.mark.parametrize(
    ("theirs", "ours", "prune"),
    [
        (crm(), scheduled("digest"), True),
        (Queue("images", weight=2), scheduled("digest"), True),
        (scheduled(), scheduled("digest", "@hourly"), True),
        (scheduled(queue="shop"), task("report", queue="blog")(lambda: None), True),
        (scheduled(), scheduled("digest"), False),
    ],
    ids=["limit", "queue", "schedule", "type in another queue", "schedule that seems renamed"],
)
async def test_a_module_of_the_same_name_removes_nothing(client, theirs, ours, prune, dry_run):
    await apply(client, {"tasks": [theirs]})
    before = await owners(client)

    with pytest.raises(ConfigurationError, match=r"would remove the .* --take-over tasks once"):
        await apply(client, {"tasks": [ours]}, prune=prune, dry_run=dry_run)

    assert await owners(client) == before


async def test_the_schedule_of_a_remaining_handler_is_pruned_without_an_application(client):
    await apply(client, {"tasks": [scheduled(queue="shop")]})

    changes = await apply(client, {"tasks": [task("report", queue="shop")(lambda: 1)]}, prune=True)

    assert changes == ["schedule report deleted"]


async def test_an_application_takes_over_what_it_applied_without_a_name(client):
    await apply(client, {"tasks": [crm(), scheduled(), Queue("images", weight=2)]})

    named = {"application": "shop", "prune": True}
    await apply(client, {"tasks": [crm(20), scheduled()]}, taken_over=("tasks",), **named)
    await apply(client, {"tasks": [crm(20)]}, **named)

    assert await owners(client) == {"crm": ["shop:tasks"]}


@pytest.mark.parametrize(
    ("objects", "message"),
    [
        ([crm(), scheduled(limits=[crm(5)])], "the limit crm is declared twice: Limit"),
        ([crm(), scheduled(priority=99)], "the schedule report is invalid: .*priority"),
        ([crm(), task("pay", max_attempts=0)(lambda: 1)], "@task is invalid: .*pay.max_attempts"),
    ],
)
async def test_a_mistake_changes_nothing(client, objects, message):
    with pytest.raises(ConfigurationError, match=message):
        await apply(client, {"shop": objects})

    assert await owners(client) == {}


def test_the_command_prints_each_change(command_line, quorate_cluster, tmp_path):
    (tmp_path / "limits.py").write_text("import quorate\ncrm = quorate.Limit('crm', rate='1/s')")

    def run(*arguments):
        return command_line.run("apply", *arguments, QUORATE_URL=quorate_cluster.url)

    dry, real, missing = run("limits", "--dry-run"), run("limits", "--json"), run("limit")

    assert dry.stdout.split() == ["kind", "name", "change", "note", "limit", "crm", "created"]
    assert json.loads(real.stdout) == {
        "kind": "limit",
        "name": "crm",
        "change": "created",
        "note": None,
    }
    assert (missing.returncode, "there is no module 'limit'" in missing.stderr) == (2, True)


async def test_a_pattern_takes_over_from_the_modules_of_its_package_only(client):
    await apply(client, {"shop.main": [crm()], "shop.gone": [scheduled()]})
    await apply(client, {"shopping": [Limit("other", concurrency=1)]})
    await apply(client, {"shop.main": [Limit("theirs", concurrency=1)]}, application="b")

    changes = await apply(client, {"shop.*": [crm(20)]}, prune=True, taken_over=("shop.*",))

    assert changes == ["limit crm updated", "schedule report deleted"]
    assert await owners(client) == {
        "crm": ["shop.*"],
        "other": ["shopping"],
        "theirs": ["b:shop.main"],
    }


def mail(**options):
    return {"tasks": [task("tasks.send_email", **options)(lambda: None)]}


async def apply_mail(client, modules):
    """The notes of the changed types."""
    return [each.note for each in await apply_types(client, modules, ApplyOptions())]


async def test_each_changed_option_is_printed(client):
    await apply_mail(client, mail(queue="shop", ttl=60, limits=[crm()], priority=7))

    (note,) = await apply_mail(client, mail(queue="blog", priority=7, timeout=0.5))

    assert note == (
        'queue: "shop" -> "blog", timeout: unset -> 0.5, ttl: 60 -> unset,'
        ' limits: {"crm": 1} -> unset'
    )


async def test_the_options_of_more_types_than_fit_into_a_request_are_applied(client):
    handlers = [task(f"type{number}", priority=7)(lambda: None) for number in range(1_001)]

    assert len(await apply_mail(client, {"tasks": handlers})) == 1_001


async def test_every_option_of_a_type_can_be_printed(client):
    options = {"queue": "q", "priority": 7, "max_attempts": 2, "backoff": {"initial": 3}}
    options |= {"timeout": 1, "ttl": 2, "retention": 0, "requires": ["gpu"], "meta": {"a": "b"}}
    options |= {"limits": {"crm": 2}, "notify": {"type": "done"}, "batch": {"size": 5}}
    options |= {"aliases": ["old"]}
    await client.call("set_type_options", {"options": {"tasks.send_email": options}})

    (note,) = await apply_mail(client, mail())

    assert note.count("-> unset") == len(options) == len(TypeOptions._fields) - 1
    assert 'batch: {"size": 5, "wait": 0, "per_tenant": false} -> unset' in note


async def test_the_same_times_in_another_queue_are_no_rename(client):
    await apply(client, {"tasks": [scheduled("tasks.bill", "@daily", queue="shop")]})
    blog = {"tasks": [scheduled("tasks.digest", "@daily", queue="blog")]}

    created, kept = [each async for each in apply_declarations(client, blog, ApplyOptions())]

    assert (created.change, kept.change) == ("created", "kept")
    assert kept.note.startswith("both this and tasks.digest run")
    assert kept.note.endswith("quorate schedules delete tasks.bill")
    assert [*await owners(client)] == ["tasks.bill", "tasks.digest"]


@pytest.mark.parametrize("application", [None, "shop"])
@pytest.mark.parametrize("name", [None, "nightly"])
async def test_former_names_replace_the_schedule_of_a_renamed_module(client, application, name):
    await apply(client, {"old": [scheduled("old.report", name=name)]}, application=application)
    await client.pause_schedule(name or "old.report")
    moved = scheduled("new.report", "@hourly", name, former_names=["old.report"], queue="other")

    await apply(client, {"new": [moved]}, application=application)

    (left,) = await client.schedules()
    assert (left["task"]["type"], left["paused"]) == ("new.report", True)
    assert left["owners"] == ["shop:new" if application else "new"]


async def test_former_names_replace_a_schedule_whose_successor_runs_already(client):
    await apply(client, {"old": [scheduled("old.report")]})
    await apply(client, {"new": [scheduled("new.report")]})
    await client.pause_schedule("old.report")

    changes = await apply(client, {"new": [scheduled("new.report", former_names=["old.report"])]})

    assert changes == ["schedule old.report renamed", "schedule new.report unchanged"]
    assert [each["paused"] for each in await client.schedules()] == [False]


@pytest.mark.parametrize(("theirs", "ours"), [("shop", "blog"), ("shop", None), (None, "blog")])
async def test_former_names_replace_no_schedule_of_others(client, theirs, ours):
    await apply(client, {"tasks": [scheduled()]}, application=theirs)
    await client.put_schedule("customer-7", Submission("report"), every=DECADE)
    renamed = {"tasks": [scheduled("blog.report", former_names=["report"])]}

    with pytest.raises(ConfigurationError, match="the task type report belongs to"):
        await apply(client, renamed, application=ours, prune=True)

    assert [*await owners(client)] == ["customer-7", "report"]
