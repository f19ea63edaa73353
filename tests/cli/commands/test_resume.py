"""`quorate resume` and `--over`, with real workflows."""

import json
import os
import pty
import re
import shlex
import subprocess
import sys
from collections import Counter

import pytest

from quorate import (
    BlockingClient,
    Context,
    InvalidRequest,
    RequestRefused,
    StepFailed,
    task,
)
from quorate.cluster.state_machine.read_only.searches import resume_preview
from quorate.gateway.resources import resume_previews
from quorate.protocol.wire.ids import new_id
from tests.waiting import until

pytestmark = pytest.mark.slow


class Shop:
    def __init__(self, cluster):
        self.broken, self.calls, self.cluster = {"ship"}, [], cluster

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
        if name in self.broken:
            raise KeyError("street")

    def fail(self, *undone, is_confirmed=True):
        """Fail a checkout for each list of compensations, one after the other. Then fix the bug."""
        handles = [self.checkout.submit(each) for each in undone]
        self.cluster.run_until_idle(raise_failures=False)
        for each in handles if is_confirmed else ():
            each.signal("confirmed")
            self.cluster.run_until_idle(raise_failures=False)
        self.broken = set()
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
    (advice,) = commands_in(run("quorate errors").stderr)

    done = run(advice)

    assert (done.returncode, done.stdout) == (0, "1 task resumed\n")
    assert "2 have compensated, and are left out" in done.stderr
    assert shop.statuses(handles) == ["completed", "failed", "failed"]
    assert len({key for name, key in shop.calls if name == "ship"}) == len(handles)

    _go_past, start_over = commands_in(done.stderr)
    assert run(start_over.replace("STEP", "reserve")).stdout == "2 tasks resumed\n"
    assert shop.statuses(handles) == ["completed", "blocked", "blocked"]


def test_the_first_advice_after_a_bug_between_compensations_finishes_them(quorate_cluster, run):
    release = {}

    @task("checkout", max_attempts=1)
    async def checkout(context: Context) -> None:
        try:
            await context.step("ship", int, "street")
        except StepFailed:
            await context.step("recall", str)
            await context.step("refund", release["refund"])
            raise

    quorate_cluster.serve(checkout)
    handle = checkout.submit()
    quorate_cluster.run_until_idle(raise_failures=False)
    release["refund"] = str

    first, *_others = commands_in(run("quorate resume --all").stderr)
    assert run(first).returncode == 0
    quorate_cluster.run_until_idle(raise_failures=False)

    assert [step["name"] for step in handle.steps()] == ["ship#1", "recall#1", "refund#1"]


def test_the_preview_has_all_steps_compensations_and_signals(shop, run):
    (handle,) = shop.fail(["refund", "release"])

    shown = run(f"quorate resume {handle.id} --from pay --new-keys --dry-run").stdout

    assert shown.splitlines()[:10] == [
        "1 task would be resumed from 'pay'",
        "",
        f"checkout: {handle.id}",
        "  cause:              ship has failed",
        "  run again:          pay#1, ship#1",
        "  with new keys:      pay#1, ship#1",
        "  stay:               reserve#1",
        "  compensations:      refund#1, release#1",
        "  discarded signals:  signal:confirmed#1",
        "",
    ]
    assert "repeat each effect that was not undone" in shown
    assert shop.statuses([handle]) == ["failed"]
    assert json.loads(run("quorate resume --all --dry-run --json").stdout)["compensated"] == 1


def test_an_id_that_has_compensated_needs_a_step_and_stops_no_other(shop, run):
    undone, other = handles = shop.fail(["refund"], [])
    assert (
        "`quorate resume ID --from STEP --new-keys` with the first step that was undone"
        in undone.task()["error"]
    )

    done = run(f"quorate resume {undone.id} {other.id}")

    assert "finishes that, and does not go forward" in done.stderr
    assert commands_in(done.stderr) == [
        f"quorate resume {undone.id} --from 'ship#1' --past COMPENSATION",
        f"quorate resume {undone.id} --from STEP --new-keys",
    ]
    assert shop.statuses(handles) == ["failed", "completed"]
    assert [name for name, _key in shop.calls].count("refund") == 1


def test_different_compensations_get_a_command_for_each_group(shop, run):
    handles = shop.fail(["refund"], ["refund"], ["refund", "release"], [])

    refused = run("quorate resume --type checkout --from pay --new-keys")

    assert (refused.returncode, shop.statuses(handles)) == (1, ["failed"] * 4)
    with pytest.raises(RequestRefused, match="in 2 groups") as raised:
        BlockingClient().resume_tasks(type="checkout", from_step="pay", keep_keys=False)
    assert raised.value.code == "compensations_differ"
    refunded, _released = commands_in(refused.stderr)
    assert run(refunded.replace("STEP", "pay")).stdout == "2 tasks resumed\n"
    assert shop.statuses(handles) == ["blocked", "blocked", "failed", "failed"]


@pytest.mark.long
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
def test_all_beside_a_filter_takes_all_that_match(shop, run, verb):
    handles = shop.fail([])

    assert run(f"quorate {verb} --all --type other").stdout == "0 tasks resumed\n"
    assert run(f"quorate {verb} --all --type checkout").stdout == "1 task resumed\n"
    assert shop.statuses(handles) == ["completed"]


@pytest.mark.parametrize("verb", ["resume", "dlq retry"])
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
        ("resume ID --from a --keep-keys --signals discard", "requires --new-keys"),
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
    with pytest.raises(InvalidRequest, match="signals: discard needs from"):
        client.resume_tasks(all=True, signals="discard")


def test_the_user_learns_which_signals_to_send_again(shop, run):
    stuck, undone = shop.fail([], ["refund", "release"])

    plain = run(f"quorate resume {stuck.id} --dry-run").stdout
    anew = run(f"quorate resume {undone.id} --from reserve --new-keys --dry-run").stdout

    assert "WAITS AGAIN" not in plain
    assert "WAITS AGAIN for each discarded signal" in anew
    assert "send them again with new ids" in anew


def test_the_printed_command_goes_forward_after_a_failed_compensation(shop, run):
    shop.broken = {"ship", "refund"}
    handles = shop.fail(["refund"], ["refund"])

    (go_forward,) = commands_in(run("quorate resume --type checkout --dry-run").stdout)
    done = run(go_forward)

    assert go_forward.endswith("--from 'ship#1'")
    assert "A FAILED COMPENSATION MAY HAVE HAD ITS EFFECT" in done.stderr
    assert shop.statuses(handles) == ["completed"] * 2
    assert Counter(name for name, _key in shop.calls)["refund"] == 2  # Only those that failed.
    assert len(set(shop.calls)) == 2 * len(("reserve", "pay", "ship", "refund"))


def test_going_forward_by_id_is_refused_once_something_was_undone(shop, run):
    shop.broken = {"ship", "release"}
    undone, intact = handles = shop.fail(["refund", "release"], ["release"])

    done = run(f"quorate resume {undone.id} {intact.id} --from ship --keep-keys")

    assert "its compensation 'refund#1' has completed" in done.stderr
    assert shop.statuses(handles) == ["failed", "completed"]


@pytest.mark.parametrize("selection", ["{}", "--all"])
def test_the_signals_can_be_kept(shop, run, selection):
    (handle,) = shop.fail(["refund"])

    done = run(f"quorate resume {selection.format(handle.id)} --from pay --new-keys --signals keep")

    assert re.search("reused signals: +signal:confirmed#1", done.stderr)
    assert shop.statuses([handle]) == ["completed"]


def test_each_failed_step_has_its_own_row_group_and_command(shop, run):
    shop.broken = {"pay"}
    (unpaid,) = shop.fail(["refund"], is_confirmed=False)
    shop.broken = {"ship"}
    (unshipped,) = shop.fail(["refund"])

    rows = run("quorate errors").stdout
    (group,) = BlockingClient().error_groups()["groups"]
    preview = run("quorate resume --all --dry-run").stdout
    wanted = {"error_group": group["error_group"], "error_variant": "step pay: street"}

    assert ("step pay: street" in rows, "step ship: street" in rows) == (True, True)
    assert [task["id"] for task in BlockingClient().tasks(**wanted)] == [unpaid.id]
    assert re.findall("cause: +(.*)", preview) == ["pay has failed", "ship has failed"]
    run(commands_in(preview)[3].replace("STEP", "pay"))
    assert shop.statuses([unpaid, unshipped]) == ["failed", "blocked"]


@pytest.mark.parametrize("selection", ["{}", "--meta order=1"])
def test_a_resume_brings_back_the_cancelled_dependants(quorate_cluster, run, selection):
    is_broken = True
    confirm = task("confirm", max_attempts=1)(lambda: 1 / (not is_broken))
    label = task("label")(lambda: None)
    first, other = (confirm.using(meta={"order": order}).submit() for order in "12")
    printed = label.using(depends_on=[first]).submit()
    posted = label.using(depends_on=[printed]).submit()
    unrelated = label.using(depends_on=[other]).submit()
    quorate_cluster.serve(confirm, label)
    quorate_cluster.run_until_idle(raise_failures=False)
    is_broken = False

    done = run(f"quorate resume {selection.format(first.id)}")
    quorate_cluster.run_until_idle(raise_failures=False)

    assert "2 cancelled dependants follow" in done.stderr
    assert (posted.status(), unrelated.status()) == ("completed", "cancelled")


def test_the_other_failed_runs_of_a_schedule_are_listed(quorate_cluster, run):
    client = BlockingClient()
    report = task("report", max_attempts=1)(lambda: 1 / 0)
    client.set_schedule("hourly", report.submission(), every=3_600)
    quorate_cluster.serve(report)
    for _ in range(3):
        quorate_cluster.advance(3_601)
        quorate_cluster.run_until_idle(raise_failures=False)
    quorate_cluster.stop_workers()
    ids = [each["id"] for each in sorted(client.tasks(), key=lambda each: each["created_at"])]

    done = run("quorate resume --all")

    assert done.stdout == "1 task resumed\n"
    assert f"are left out:\n  {ids[1]}, {ids[2]}\nRepeat this command" in done.stderr
    assert run("quorate resume --all --dry-run").stdout.startswith("0 tasks would be resumed; 2 ")
    assert run(f"quorate resume {ids[2]}").stdout == f"{ids[2]}  pending\n"


@pytest.mark.parametrize("by_id", [True, False])
def test_an_old_address_is_not_written_over_a_new_one(quorate_cluster, run, by_id):
    broken, written = {"old"}, []

    @task("move", max_attempts=1)
    def move(address: str) -> None:
        assert address not in broken
        written.append(address)

    old, _ = (move.using(key="customer").submit(address) for address in ("old", "new"))
    quorate_cluster.serve(move)
    quorate_cluster.run_until_idle(raise_failures=False)
    broken.clear()

    done = run("quorate resume --all")
    quorate_cluster.run_until_idle(raise_failures=False)

    assert (done.stdout, written) == ("0 tasks resumed\n", ["new"])
    assert "1 was overtaken by a later task of its ordering key, and is left out" in done.stderr
    assert "1 task left: overtaken" in done.stderr
    with pytest.raises(RequestRefused, match="may write old data over new"):
        old.resume()
    refused = run(f"quorate resume {old.id}")
    assert (refused.returncode, "add --overtaken" in refused.stderr) == (1, True)
    (command,) = commands_in(run(f"quorate resume {old.id} --dry-run").stdout)
    assert command == f"quorate resume {old.id} --overtaken"
    assert "may write old data over new" in run(f"{command} --dry-run").stdout
    assert run(command if by_id else commands_in(done.stderr)[0]).returncode == 0
    quorate_cluster.run_until_idle()
    assert written == ["new", "old"]


@pytest.mark.parametrize("by_id", [True, False])
@pytest.mark.parametrize(("option", "start"), [("", 5), ("--from-start", None)])
def test_a_resumed_task_goes_on_from_its_checkpoint(quorate_cluster, run, by_id, option, start):
    starts = []

    @task("export", max_attempts=1)
    def export(context: Context) -> None:
        starts.append(context.last_checkpoint)
        context.checkpoint(5)
        assert len(starts) > 1

    handle = export.submit()
    quorate_cluster.serve(export)
    quorate_cluster.run_until_idle(raise_failures=False)

    assert run(f"quorate resume {handle.id if by_id else '--all'} {option}").returncode == 0
    quorate_cluster.run_until_idle()

    assert starts == [None, start]


@pytest.mark.usefixtures("quorate_cluster")
def test_filters_do_not_send_a_mail_again_that_was_cut_off(run):
    client, worker = BlockingClient(), {"id": new_id()}
    handle = client.submit("mail", max_attempts=1)
    client.call("register", {**worker, "types": ["mail"]})
    assert client.call("lease", worker)["tasks"]
    client.call("leave", worker)

    done = run("quorate resume --all --yes")

    assert (done.stdout, handle.status()) == ("0 tasks resumed\n", "failed")
    assert "1 with max_attempts=1 was cut off after its start, and is left out" in done.stderr
    assert "1 task left: cut off" in done.stderr
    assert handle.id in run(re.search("quorate tasks .*", done.stderr)[0]).stdout
    assert handle.resume()["status"] == "pending"


def test_a_real_resume_does_not_read_like_a_dry_run(shop, run):
    (handle,) = shop.fail([])

    done = run(f"quorate resume {handle.id} --result ship null")

    assert done.stderr.startswith("1 task will be resumed\n")


@pytest.mark.parametrize(
    "command",
    [
        "resume ID --result ship",
        "submit mail",
        "signal ID go",
        "store put bucket key",
        "publish topic",
    ],
)
def test_deeply_nested_json_is_a_usage_error(run, command):
    done = run(f"quorate {command} {'[' * 50_000}{']' * 50_000}")

    assert (done.returncode, "nested" in done.stderr) == (2, True), done.stderr[:500]


def test_a_preview_only_counts_the_tasks_beyond_its_limit(quorate_cluster, run, monkeypatch):
    monkeypatch.setattr(resume_previews, "EXAMINED_MAX", 2)
    monkeypatch.setattr(resume_preview, "EXAMINED_MAX", 1)  # One task in each query.
    fail = task("fail", max_attempts=1)(lambda: 1 / 0)
    for _ in range(5):
        fail.submit()
    quorate_cluster.serve(fail)
    quorate_cluster.run_until_idle(raise_failures=False)
    quorate_cluster.stop_workers()

    done = run("quorate resume --all")

    assert done.stderr.startswith(
        "up to 5 tasks will be resumed; this preview has not examined the newest 3\n"
    )
    assert done.stdout == "5 tasks resumed\n"
