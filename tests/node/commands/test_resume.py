"""`quorate resume` and `--over`, with real workflows."""

import json
import os
import pty
import re
import shlex
import subprocess
import sys

import pytest

from quorate import (
    BlockingClient,
    Context,
    InvalidRequest,
    RequestRefused,
    StepFailed,
    TaskEnded,
    task,
)
from tests.lone_node import node
from tests.waiting import until

pytestmark = pytest.mark.slow


class Shop:
    def __init__(self, cluster):
        self.is_broken, self.calls, self.cluster = True, [], cluster

        @task("checkout", max_attempts=1)
        async def checkout(context: Context, undone: list[str]) -> None:
            try:
                for name in ("reserve", "pay"):
                    await context.step(name, self.call, context, name)
                await context.signal("confirmed")
                await context.step("ship", self.call, context, "ship")
            except StepFailed:
                for name in undone:
                    await context.step(name, self.call, context, name)
                raise

        self.checkout = checkout
        cluster.serve(checkout)

    def call(self, context, name):
        self.calls.append((name, context.step_key))
        if name == "ship" and self.is_broken:
            raise KeyError("street")

    def fail(self, *undone):
        """A checkout for each list of compensations. Then the bug is fixed."""
        handles = [self.checkout.submit(each) for each in undone]
        self.cluster.run_until_idle()
        for each in handles:
            each.signal("confirmed")
        self.cluster.run_until_idle(raise_failures=False)
        self.is_broken = False
        return handles

    def statuses(self, handles):
        self.cluster.run_until_idle(raise_failures=False)
        return [each.status() for each in handles]


@pytest.fixture
def shop(quorate_cluster):
    return Shop(quorate_cluster)


@pytest.fixture
def run(quorate_cluster, command_line):
    return lambda line: command_line.run(*shlex.split(line)[1:], "--url", quorate_cluster.url)


def commands_in(text):
    return re.findall(r"quorate resume .*", text)


def test_the_advice_of_errors_resumes_with_the_old_keys_and_names_the_rest(shop, run):
    handles = shop.fail([], ["refund", "release"], ["refund", "release"])
    (advice,) = commands_in(run("quorate failures").stderr)
    assert commands_in(run("quorate errors").stderr)

    done = run(advice)

    assert (done.returncode, done.stdout) == (0, "1 task resumed\n")
    assert "2 have compensated, and are left out" in done.stderr
    assert shop.statuses(handles) == ["completed", "failed", "failed"]
    assert len({key for name, key in shop.calls if name == "ship"}) == len(handles)

    (start_over,) = commands_in(done.stderr)
    assert run(start_over.replace("STEP", "reserve")).stdout == "2 tasks resumed\n"
    assert shop.statuses(handles) == ["completed", "blocked", "blocked"]


def test_the_preview_has_all_steps_compensations_and_signals(shop, run):
    (handle,) = shop.fail(["refund", "release"])

    shown = run(f"quorate resume {handle.id} --from pay --dry-run").stdout

    assert shown.splitlines()[:8] == [
        "1 task would be resumed from 'pay'",
        "",
        f"checkout: {handle.id}",
        "  run again:          pay#1, ship#1",
        "  stay:               reserve#1",
        "  compensations:      refund#1, release#1",
        "  discarded signals:  signal:confirmed#1",
        "",
    ]
    assert "an effect that was not undone happens twice" in shown
    assert shop.statuses([handle]) == ["failed"]
    assert (
        json.loads(run(f"quorate resume {handle.id} --dry-run --json").stdout)["compensated"] == 1
    )


def test_an_id_that_has_compensated_needs_a_step_and_stops_no_other(shop, run):
    undone, other = handles = shop.fail(["refund"], [])
    assert (
        "`quorate resume ID --from STEP` with the first step that was undone"
        in undone.task()["error"]
    )

    done = run(f"quorate resume {undone.id} {other.id}")

    assert done.returncode == 1
    assert commands_in(done.stderr)[0] == f"quorate resume {undone.id} --from STEP"
    assert shop.statuses(handles) == ["failed", "completed"]


def test_different_compensations_get_a_command_for_each_group(shop, run):
    handles = shop.fail(["refund"], ["refund"], ["refund", "release"], [])

    refused = run("quorate resume --type checkout --from pay")

    assert (refused.returncode, shop.statuses(handles)) == (1, ["failed"] * 4)
    with pytest.raises(RequestRefused, match="in 2 groups") as raised:
        BlockingClient().resume_tasks(type="checkout", from_step="pay")
    assert raised.value.code == "compensations_differ"
    refunded, _released = commands_in(refused.stderr)
    assert run(refunded.replace("STEP", "pay")).stdout == "2 tasks resumed\n"
    assert shop.statuses(handles) == ["blocked", "blocked", "failed", "failed"]


def test_a_terminal_starts_no_resume_if_the_preview_is_empty(quorate_cluster):
    """The operation would search again, and resume new failures without a question."""
    arguments = ["resume", "--all", "--no-wait", "--url", quorate_cluster.url]
    command = [sys.executable, "-m", "quorate", *arguments]
    screen, terminal = pty.openpty()

    operation_id = subprocess.check_output(command, stdin=terminal, stderr=terminal, timeout=60)
    shown = os.read(screen, 4_096)
    os.close(screen)
    os.close(terminal)

    assert b"0 tasks" in shown
    assert not operation_id


@pytest.mark.parametrize("verb", ["resume", "retry", "dlq retry"])
def test_a_pace_begins_with_one_task(shop, run, verb):
    first, *others = shop.fail([], [], [])

    operation_id = run(f"quorate {verb} --all --over 3h --no-wait").stdout.strip()

    until(lambda: first.status() == "completed")
    operation = BlockingClient().cancel_operation(operation_id)
    assert (operation["done"], operation["total"], operation["over"]) == (1, 3, 10_800)
    assert shop.statuses(others) == ["failed", "failed"]


@pytest.mark.parametrize(
    ("line", "error"),
    [
        ("resume", "give either IDs, or filters or --all"),
        ("resume ID --over 1m", "--over requires filters or --all"),
        ("run-now --all --over 1,000", "'1,000' is not a time from 1 to 604,800 seconds"),
        ("retry --all --over 8d", "'8d' is not a time from 1 to 604,800 seconds"),
        ("resume --all --group 12345678", "--group requires --from"),
    ],
)
def test_a_wrong_command_line_is_named(run, line, error):
    done = run(f"quorate {line}")

    assert (done.returncode, error in done.stderr) == (2, True)


def test_a_wrong_field_is_named(quorate_cluster):
    client = BlockingClient(quorate_cluster.url)

    with pytest.raises(InvalidRequest, match="over"):
        client.resume_tasks(all=True, over=0)
    with pytest.raises(InvalidRequest, match="group"):
        client.resume_tasks(all=True, group="12345678")


def test_earlier_rules_ask_for_the_upgrade(tmp_path):
    with node(tmp_path, newest_version=8) as (_url, client):
        task_id = client.submit("job").id
        for call in (
            lambda: client.resume(task_id),
            lambda: client.resume_tasks(all=True),
            lambda: client.retry_tasks(all=True, over=60),
            lambda: client.retry_dead_letters(over=60),
            lambda: client.signal_in_maintenance(task_id, "go"),
        ):
            with pytest.raises(RequestRefused, match="quorate cluster upgrade"):
                call()


def test_the_user_learns_which_signals_to_send_again(shop, run):
    stuck, undone = shop.fail([], ["refund", "release"])
    with pytest.raises(TaskEnded, match="again when the task has been resumed"):
        stuck.signal("confirmed")

    plain = run(f"quorate resume {stuck.id} --dry-run").stdout
    anew = run(f"quorate resume {undone.id} --from reserve --dry-run").stdout

    assert ("refuses signals" in plain, "WAITS AGAIN" in plain) == (True, False)
    assert "WAITS AGAIN for each discarded signal" in anew
