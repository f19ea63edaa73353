"""The pages on which a worker is killed or gets new code show what really happens."""

import os
import re
import shlex
import signal
import sys
from types import ModuleType

import pytest

from quorate import BlockingClient
from tests.manual.pages import block, session

pytestmark = pytest.mark.long

FIRST = "docs/workflows/first-workflow.md"
VERSIONING = "docs/workflows/versioning.md"
DEPLOYING = "docs/guide/deploying.md"
SHOP = """
from types import SimpleNamespace

calls = []
bank = SimpleNamespace(charge=lambda order_id, key: calls.append(f"charge {order_id}"))
stock = SimpleNamespace(reserve=lambda order_id: calls.append(f"reserve {order_id}"), ship=str)
"""


@pytest.fixture
def save(command_line, monkeypatch):
    """Write a module for the commands, and load it in this process too."""

    def saved(name, *parts):
        source, module = "\n".join(parts), ModuleType(name)
        (command_line.directory / f"{name}.py").write_text(source)
        monkeypatch.setitem(sys.modules, name, module)
        exec(source, vars(module))  # noqa: S102 - Our own manual.
        return module

    return saved


@pytest.fixture
def enter(command_line, quorate_cluster):
    """Run a line of a page against the test cluster."""
    command_line.environment["QUORATE_URL"] = quorate_cluster.url
    return lambda line: command_line.run(*shlex.split(line, comments=True)[1:])


def assert_shown(enter, text):
    ((command, expected),) = session(text)
    ended = enter(command)
    assert expected.search(ended.stdout), ended.stdout + ended.stderr


def printed_until_shipping(worker):
    printed = ""
    for line in worker.stdout:
        if line.startswith("charging"):
            printed += line
        if line.startswith("shipping"):
            return printed + line
    pytest.fail("the worker has ended")


@pytest.mark.timeout(180)
def test_the_first_workflow_charges_once_although_its_worker_is_killed(command_line, save, enter):
    source = block(FIRST, "def place")
    save("orders", source)
    task_id = enter(block(FIRST, "quorate submit", "sh").splitlines()[-1]).stdout.strip()

    with command_line.running("worker", "orders") as worker:
        before = printed_until_shipping(worker)
        os.kill(int(before.split()[-1]), signal.SIGKILL)
        worker.wait(timeout=30)
    save("orders", source.replace("time.sleep(20)", ""))
    with command_line.running("worker", "orders") as worker:
        after = printed_until_shipping(worker)
        assert BlockingClient().handle(task_id).result(timeout=30) == "shipped"

    for printed, process_id in ((before, "4711"), (after, "4790")):
        assert re.sub(r"\d+$", process_id, printed) == block(FIRST, process_id, "text")
    assert_shown(enter, block(FIRST, "--steps", "console").replace("ID", task_id))


@pytest.fixture
def waiting_order(quorate_cluster, save):
    """An order that has been charged by the first version, whose worker has stopped."""
    save("shop", SHOP)
    orders = save("orders", block(VERSIONING, 'step("pay"'))
    quorate_cluster.serve(orders)
    handle = orders.send.submit(1)
    quorate_cluster.run_until_idle()
    quorate_cluster.stop_workers()
    return handle


@pytest.mark.usefixtures("waiting_order")
def test_a_renamed_step_is_a_problem_without_its_former_name(save, enter):
    first = block(VERSIONING, 'step("pay"')
    save("orders", first.replace('"pay"', '"charge"'))
    assert_shown(enter, block(VERSIONING, "would stop: steps_changed", "console"))

    save("orders", first, block(VERSIONING, 'str:\n    await context.step("charge"'))

    assert enter("quorate check orders").returncode == 0


def test_only_a_new_order_takes_the_patch(quorate_cluster, waiting_order, save, enter):
    orders = save("orders", block(VERSIONING, 'step("pay"'), block(VERSIONING, "patched"))
    assert_shown(enter, block(VERSIONING, "--failed", "console"))
    quorate_cluster.serve(orders)

    for handle in (waiting_order, orders.send.submit(2)):
        handle.signal("packed")
        handle.result(timeout=30)

    assert sys.modules["shop"].calls == ["charge 1", "reserve 2", "charge 2"]


def test_waking_ends_a_wait_that_was_removed(quorate_cluster, waiting_order, save, enter):
    source = block(VERSIONING, 'step("pay"').replace('await context.signal("packed")', "")
    quorate_cluster.serve(save("orders", source))

    for line in block(VERSIONING, "wake", "sh").splitlines():
        assert waiting_order.status() == "blocked"
        enter(line).check_returncode()

    assert waiting_order.result(timeout=30) == "1"


def test_a_waiting_task_survives_new_names_of_its_field_and_its_type(quorate_cluster, save, enter):
    first = block(DEPLOYING, "# shop.py")
    shop = save("shop", first)
    handle = shop.accept.submit(shop.Order(needs_review=True))
    save("shop", first.replace("needs_review", "review"))
    assert_shown(enter, block(DEPLOYING, "quorate check", "console"))

    fixes = block(DEPLOYING, "AliasChoices"), block(DEPLOYING, "former_names")
    shop = save("shop", first.partition("class Order")[0], *fixes)
    enter(block(DEPLOYING, "--queue ", "sh").splitlines()[-1]).check_returncode()
    quorate_cluster.serve(shop)

    assert handle.ended(timeout=30)["status"] == "completed"


OLD_MODEL = (
    "from pydantic import BaseModel\nclass Order(BaseModel):\n    needs_review: bool = False"
)
OLD_DATACLASS = "import dataclasses\n@dataclasses.dataclass\nclass Parcel:\n    fast: bool = False"


@pytest.mark.parametrize("old_submits", [True, False], ids=["old to new", "new to old"])
@pytest.mark.parametrize(
    ("page", "old", "kind", "names"),
    [
        (DEPLOYING, OLD_MODEL, "Order", ("needs_review", "review")),
        ("docs/reference/workflow-changes.md", OLD_DATACLASS, "Parcel", ("fast", "express")),
    ],
    ids=["model", "dataclass"],
)
def test_a_renamed_field_passes_between_both_versions(
    quorate_cluster, save, page, old, kind, names, old_submits
):
    def version(module, source, field):
        handler = f'@task("read")\ndef read(value: {kind}) -> bool:\n    return value.{field}'
        loaded = save(module, "from quorate import task", old.partition("\n")[0], source, handler)
        return loaded.read, getattr(loaded, kind)(**{field: True})

    versions = version("old", old, names[0]), version("new", block(page, "AliasChoices"), names[1])
    (submitting, value), (running, _) = versions if old_submits else reversed(versions)
    quorate_cluster.serve(running)

    assert submitting.submit(value).result(timeout=30) is True


def test_an_old_worker_rejects_a_new_field(quorate_cluster, save):
    old = block(DEPLOYING, "# shop.py")
    new = save("shop", old.replace("    needs_review", "    gift: bool = False\n    needs_review"))
    handle = new.accept.submit(new.Order(gift=True))

    quorate_cluster.serve(save("shop", old))
    quorate_cluster.advance(3_600)

    assert "the unknown field Order.gift" in handle.ended(timeout=30)["error"]


def test_declarations_are_applied_and_pruned(save, enter):
    save("shop", block(DEPLOYING, "# shop.py"))

    assert_shown(enter, block(DEPLOYING, "quorate apply", "console"))

    for line in block(DEPLOYING, "--dry-run", "sh").splitlines():
        enter(line).check_returncode()


def test_several_applications_have_their_own_types(save, enter):
    save("tasks", block(DEPLOYING, "# tasks.py"))
    applying = block(DEPLOYING, "--application blog", "sh").splitlines()[0]

    own, other = enter(applying), enter(applying.replace("blog", "shop"))

    assert 'queue: unset -> "blog.mail"' in own.stdout
    assert "belongs to blog:tasks" in other.stdout
    assert (own.returncode, other.returncode) == (0, 0)
