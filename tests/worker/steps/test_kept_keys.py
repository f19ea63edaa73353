"""A bug raises after the charge. Each retry keeps the step keys, and so does all advice."""

import asyncio
import logging
import os
import pty
import re
import shlex
import subprocess
import sys
import threading
from collections import Counter

import pytest

from quorate import BlockingClient, InvalidRequest, task
from tests.waiting import until

pytestmark = pytest.mark.slow


class Shop:
    """A month with a child for each customer, and a bank that honours the keys."""

    def __init__(self, cluster):
        self.cluster, self.by_key, self.answer = cluster, {}, {}

        async def charge(context, customer):
            self.by_key[context.step_key] = customer
            return self.answer["receipt"]

        @task("bill", max_attempts=1)
        async def bill(context, customer):
            await context.step("charge", charge, context, customer)

        @task("month")
        async def month(context, count):
            await context.all(context.step(f"c{n}", bill, n) for n in range(count))

        cluster.serve(bill, month, slots=50)
        self._month = month

    def fail(self, customers=2):
        """Let all children fail after their charge, and then fix the bug."""
        self.handle = self._month.using(meta={"month": "May 1"}).submit(customers)
        assert self.handle.ended(timeout=300)["status"] == "failed"
        self.answer["receipt"] = 1
        return self.handle.id

    def charges(self):
        """How many customers were charged how often, once the month has completed."""
        assert self.handle.ended(timeout=300)["status"] == "completed"
        return Counter(Counter(self.by_key.values()).values())


@pytest.fixture
def shop(quorate_cluster):
    return Shop(quorate_cluster)


@pytest.fixture
def client(quorate_cluster):
    with BlockingClient(quorate_cluster.url) as client:
        yield client


@pytest.fixture
def run(quorate_cluster, command_line):
    def run(command):
        done = command_line.run(*shlex.split(command), "--url", quorate_cluster.url)
        return done.stdout + done.stderr

    return run


def run_in_terminal(command, url, typed):
    screen, terminal = pty.openpty()
    os.write(screen, typed.encode())
    program = [sys.executable, "-m", "quorate", *command.split(), "--url", url]
    subprocess.run(program, stdin=terminal, stderr=terminal, timeout=60, check=True)
    os.close(screen)
    os.close(terminal)


def first_advice(text):
    return re.search(r"quorate (resume .+)", text)[1].replace("VARIANT", "'step charge: receipt'")


def test_the_advice_for_failed_children_charges_nobody_twice(shop, run):
    shop.fail(5)

    said = run(first_advice(run("errors")))

    assert shop.charges() == {1: 5}
    assert said.startswith("5 tasks resumed\n")


@pytest.mark.parametrize(
    "command",
    [
        "errors --children",
        "errors --type month --meta 'month=May 1'",
    ],
)
def test_all_other_advice_keeps_the_keys_too(shop, run, command):
    shop.fail(1)

    run(first_advice(run(command)))

    assert shop.charges() == {1: 1}


def test_the_advice_selects_no_more_than_was_listed(shop, run):
    shop.fail(1)

    said = run("errors --queue default --meta 'month=May 1'")

    assert re.search("resume --queue default --error-group .* --meta 'month=May 1'\n", said)


@pytest.mark.parametrize(
    "command",
    [
        *("retry {}", "retry --parent {}", "retry --all", "dlq retry {}", "dlq retry --all"),
        *("retry {} --keep-keys", "dlq retry --all --keep-keys"),
    ],
)
def test_each_retry_keeps_the_keys(shop, run, command):
    run(command.format(shop.fail()))

    assert shop.charges() == {1: 2}


@pytest.mark.parametrize(("command", "typed"), [("{}", ""), ("--all", "y\n")])
def test_a_terminal_asks_nothing_about_keys(shop, command, typed):
    run_in_terminal(f"retry {command.format(shop.fail())}", shop.cluster.url, typed)

    assert shop.charges() == {1: 2}


def test_the_audit_trail_has_the_choice(run):
    run("retry --all --from charge --new-keys")

    assert '"keep_keys": false' in run("audit --json")


def test_contradictory_and_invalid_choices_are_refused(run, client):
    assert "--new-keys requires --from" in run("dlq retry --all --new-keys")
    assert "give either IDs, or filters" in run("retry --keep-keys")
    with pytest.raises(InvalidRequest, match="keep_keys"):
        client.retry_tasks(all=True, from_step="a", keep_keys="yes")


def test_retrying_the_child_of_a_running_parent_logs_no_warning(quorate_cluster, client, caplog):
    divisors, has_failed, is_retried = [0, 1], threading.Event(), threading.Event()

    @task("part", max_attempts=1)
    async def part():
        return 1 / divisors.pop(0)

    @task("whole")
    async def whole(context):
        await asyncio.gather(context.step("part", part), return_exceptions=True)
        has_failed.set()
        await asyncio.to_thread(is_retried.wait, 60)
        await context.step("sum", int)

    quorate_cluster.serve(part, whole)
    handle = whole.submit()
    until(has_failed.is_set)
    caplog.clear()

    client.retry(handle.steps()[0]["task_id"])
    is_retried.set()
    quorate_cluster.run_until_idle(raise_failures=False)
    quorate_cluster.stop_workers()

    assert not [
        e.message for e in caplog.records if e.levelno >= logging.WARNING and "lease" in e.message
    ]
    assert handle.steps()[0]["status"] == "completed"
