"""`quorate check`, `quorate task --export` and `quorate replay`, on a cluster that needs tokens."""

import json
import os
import pickle
import pty
import shutil
import subprocess
from types import SimpleNamespace

import pytest

from quorate import BlockingClient, task
from quorate.base.errors import ConfigurationError
from quorate.gateway.access.tokens import digest_of, format_token, new_token, token_of
from quorate.testing import MemoryCluster, assert_replays
from tests.cli.checking.checks import SOURCE, edited, loaded
from tests.intervals import DECADE
from tests.runs_by_hand import run_next
from tests.tokens import write_tokens

pytestmark = pytest.mark.slow

PRINTING = ("world.effects.append((stage, effect))", "print('EFFECT', effect)")
BEGIN = "    stage = order.stage\n"
RESOURCE = (
    '@task("pack")',
    'from quorate import resource\n@resource\ndef rates():\n    yield 1\n@task("pack")',
    BEGIN,
    f"{BEGIN}    context.get(rates)\n",
)
FORMER = '@task("order", ', '@task("order", former_names=["sale"], renamed_steps={"bill": "ship"}, '
RESERVED = {"name": "reserve#1", "result": None}
CHARGED = {"name": "charge#1", "result": {"number": 7, "is_paid": True}}
SLEEPING = {"name": "cool-off#1", "sleep": 3_600}
DECLINED = {"name": "charge#1", "error": "declined"}


@task("pack")
def old_pack(width: int, height: int):
    """An earlier version of the handler."""


@pytest.fixture
def shop(tmp_path, command_line):
    """Commands get a token that can only read. `order` makes a workflow with the given steps."""
    tokens = write_tokens(tmp_path / "tokens.toml")
    tokens["limited"] = new_token()
    with (tmp_path / "tokens.toml").open("a") as file:
        file.write(
            format_token(token_of("eu", digest_of(tokens["limited"]), ["read"], ["default"]))
        )
    with (
        MemoryCluster(tokens_file=tmp_path / "tokens.toml") as cluster,
        BlockingClient(cluster.url, token=tokens["admin"]) as client,
    ):

        def run(*arguments, edits=(), given="", role="read"):
            # Python takes a file of the same size and second for the one that it has compiled.
            shutil.rmtree(command_line.directory / "__pycache__", ignore_errors=True)
            (command_line.directory / "shop.py").write_text(edited(*PRINTING, *edits))
            variables = {"QUORATE_URL": cluster.url, "QUORATE_TOKEN": tokens[role]}
            return command_line.run(
                *arguments, given=given, PYTHONDONTWRITEBYTECODE="1", **variables
            )

        def order(*steps, stage="sleeping", **ending):
            client.submit("order", {"stage": stage, "needs_review": True})
            return run_next(client, "order", *steps, **(ending or {"until": [steps[-1]["name"]]}))

        yield SimpleNamespace(run=run, order=order, client=client, url=cluster.url, tokens=tokens)


def state_of(client):
    return [(e, client.steps(e["id"]), client.task_events(e["id"])) for e in client.tasks()]


def test_problems_are_grouped_with_examples(shop):
    ids = [shop.order(RESERVED, CHARGED, SLEEPING) for _ in range(4)]
    shop.order(RESERVED, error="a bug")
    gone = shop.client.submit("gone").id

    done = shop.run("check", "shop", edits=("needs_review", "review"))

    examples = done.stdout.splitlines()[8].split()
    assert done.stdout.splitlines()[:8] == [
        "Problems",
        "  gone: no_handler, 1 task",
        "    no handler has this type, so no worker would take it",
        (
            "    If you have renamed or moved the handler, add this type to its former_names,"
            " or its old and new schedules may both run. `quorate schedules delete` ends the"
            " schedule of a removed handler. To leave out other applications, name your queues"
            " with --queue."
        ),
        f"    {gone}",
        "  order: dropped_field, 4 tasks",
        "    the saved field Order.needs_review in the data would be dropped",
        "    If you have renamed the field, let its class read both names.",
    ]
    assert len({each.rstrip(",") for each in examples} & set(ids)) == 3
    assert done.stdout.splitlines()[10:] == [
        "Found 2 problems in 1 task, 4 workflows and 0 schedules.",
        "Each workflow was judged up to its first unsaved step.",
        "Left out: 1 dead letter. --failed checks them.",
    ]
    assert (done.returncode, done.stderr) == (1, "")


@pytest.mark.parametrize(
    ("edits", "remedy"),
    [
        (('@task("order", ', '@task("sale", '), "former_names"),
        (("    stage: str\n", "    stage: str\n    cents: int\n"), "give it a default"),
        (("number: int\n", "number: int\n    cents: int\n"), "give it a default"),
        ((BEGIN, f'{BEGIN}    await context.sleep("pause", 1)\n'), "context.patched"),
    ],
)
def test_a_problem_names_its_remedy(shop, edits, remedy):
    order = shop.order(RESERVED, CHARGED, SLEEPING)

    (finding,) = json.loads(shop.run("check", "shop", "--json", edits=edits).stdout)["findings"]

    assert remedy in finding["remedy"]
    if finding["kind"] in ("misfit", "late_step"):  # For the others, a replay has its own errors.
        assert remedy in shop.run("replay", order, "shop", "--dry-run", edits=edits).stdout


def test_accepted_findings_and_other_queues_do_not_fail_the_check(shop):
    gone = shop.client.submit("gone").id
    shop.client.submit("foreign", queue="other")

    done = shop.run("check", "shop", "--json", "--accept", "no_handler:gone", "--queue", "default")

    report = json.loads(done.stdout)
    assert [(e["level"], e["kind"], e["examples"]) for e in report["findings"]] == [
        ("accepted", "no_handler", [gone])
    ]
    assert (done.returncode, report["checked"]["tasks"]) == (0, 1)


def test_a_queue_that_nobody_knows_fails_the_check(shop):
    done = shop.run("check", "shop", "--queue", "defualt", edits=FORMER)

    assert "defualt: unknown_queue, 1 queue" in done.stdout
    assert "Did you mean 'default'?" in done.stdout
    assert ("can be removed" in done.stdout, done.returncode) == (False, 1)


def test_an_empty_queue_that_the_program_names_or_the_user_accepts_is_no_typo(shop):
    edits = (
        '@task("mail")',
        'from quorate import Queue\nq = Queue("eu")\n@task("mail", queue="mail")',
    )
    queues = "--queue", "mail", "--queue", "eu", "--queue", "rare"

    done = shop.run("check", "shop", *queues, "--accept", "unknown_queue:rare", edits=edits)

    assert (done.stdout.count("unknown_queue"), done.returncode) == (1, 0)


def test_nothing_leaves_a_dry_replay_even_with_a_token_that_may_write(shop):
    shop.order(RESERVED, CHARGED, SLEEPING)
    before = state_of(shop.client)
    code = """\
    print("noise"); context.emit(1); context.progress(1); context.checkpoint(1)
    try:
        await pack.asubmit("x")
    except Exception:
        import threading
        thread = threading.Thread(target=pack.submit, args=["y"]); thread.start(); thread.join()
"""

    done = shop.run("check", "shop", "--json", edits=(BEGIN, BEGIN + code), role="admin")

    (finding,) = json.loads(done.stdout)["findings"]
    assert finding["text"] == "the code between steps calls 'submit': move that into a step"
    assert done.returncode == 3
    assert state_of(shop.client) == before


def test_a_retried_workflow_that_waits_for_its_dependency_again_is_no_problem(shop):
    quote = shop.client.submit("pack", "x")
    order = shop.client.submit("order", {"stage": "x"}, depends_on=[quote], on_dependency="run")
    run_next(shop.client, "pack", error="no")
    run_next(shop.client, "order", RESERVED, error="a bug")
    quote.retry()
    order.retry(from_step=f"dependency:{quote.id}", keep_keys=False)

    done = shop.run("check", "shop")

    assert (order.task()["status"], done.returncode) == ("blocked", 0)


def test_a_renamed_signal_with_a_timeout_is_another_wait(shop):
    shop.order({"name": "timeout:go#1", "sleep": 60}, until=["signal:go#1", "timeout:go#1"])
    edits = BEGIN, f'{BEGIN}    await context.signal("ok", timeout=60)\n'

    (finding,) = json.loads(shop.run("check", "shop", "--json", edits=edits).stdout)["findings"]

    assert finding["text"] == (
        "waits for 'signal:go', 'timeout:go', but the code waits for 'signal:ok', 'timeout:ok'"
    )


def test_resources_are_opened_only_on_request(shop):
    shop.order(RESERVED, CHARGED, SLEEPING)

    closed = shop.run("check", "shop", edits=RESOURCE)
    opened = shop.run("check", "shop", "--with-resources", edits=RESOURCE)

    assert "needs the resource shop.rates: use --with-resources" in closed.stdout
    assert (closed.returncode, opened.returncode) == (3, 0)


def test_the_check_says_which_patches_and_former_names_can_go(shop):
    needing = shop.order(RESERVED, CHARGED, SLEEPING)
    options = 'former_names=["sale"], renamed_steps={"cool-off": "pause", "bill": "charge"}, '
    edits = (
        *('sleep("cool-off"', 'sleep("pause"', '@task("order", ', f'@task("order", {options}'),
        *(BEGIN, f'{BEGIN}    await context.patched("first")\n'),
    )

    done = shop.run("check", "shop", edits=edits)

    assert done.stdout.splitlines()[:7] == [
        "Former names and patches",
        "  order: the former name 'sale' can be removed",
        "  order: the patch 'first' is still needed, by 1",
        f"    {needing}",
        "  order: the former step name 'bill' can be removed",
        "  order: the former step name 'cool-off' is still needed, by 1",
        f"    {needing}",
    ]
    assert done.returncode == 0


def doubts(shop, *flags, **options):
    """Why each of the former names in `FORMER` is not removable."""
    done = shop.run("check", "shop", "--json", *flags, **{"edits": FORMER, **options})
    leftovers = json.loads(done.stdout)["leftovers"]
    assert all(e["removable"] == (not e["unknown_because"] and not e["count"]) for e in leftovers)
    return {each["name"]: each["unknown_because"] for each in leftovers}


def test_a_workflow_without_a_handler_may_need_any_former_step_name(shop):
    shop.order(RESERVED, CHARGED, SLEEPING)

    done = shop.run("check", "shop", edits=(*FORMER, '"order"', '"purchase"'))

    assert "the former name 'sale' can be removed" in done.stdout
    assert "'bill' may still be needed: some workflows have no handler" in done.stdout


def test_a_refused_workflow_may_need_a_former_step_name(shop):
    shop.order(RESERVED, CHARGED, SLEEPING)

    found = doubts(shop, edits=(*FORMER, "    needs_review", "    cents: int\n    needs_review"))

    assert found["bill"] == ["some of its workflows have problems or could not be checked"]


def test_nothing_is_removable_while_failed_tasks_are_left_out(shop):
    shop.order(RESERVED, error="a bug")

    assert doubts(shop)["sale"] == ["failed tasks are checked only with --failed"]
    assert doubts(shop, "--failed") == {"sale": [], "bill": []}


def test_nothing_is_removable_while_other_queues_are_left_out(shop):
    shop.client.submit("sale", queue="other")

    assert doubts(shop, "--queue", "default")["sale"] == ["--queue leaves out other queues"]


def test_nothing_is_removable_with_a_token_for_some_queues(shop):
    assert doubts(shop, role="limited")["sale"] == ["the token is not valid for all queues"]


def test_a_task_that_will_notify_a_former_type_needs_that_name(shop):
    shop.client.submit("pack", "x", notify="sale")

    done = shop.run("check", "shop", edits=FORMER)

    assert "the former name 'sale' is still needed, by 1" in done.stdout


PAY = '        receipt = await context.step("pay", charge, stage + "!")\n'
CHARGE = '        receipt = await context.step("charge", charge, stage)\n'
RESERVE = '        await context.step("reserve", cause, stage, "reserve")\n'


@pytest.mark.parametrize(
    ("edits", "ending", "finding"),
    [
        ((CHARGE, PAY), {}, "late_step: would start the new step 'pay' where"),
        ((CHARGE, "", RESERVE, PAY + RESERVE), {}, "late_step: would start the new step 'pay'"),
        ((CHARGE, PAY.replace("await ", 'await context.sleep("nap", 1) or await ')),
         {"error": "a bug"}, "skips: would ignore the saved step 'charge'"),
    ],
)  # fmt: skip
def test_a_step_with_a_new_name_and_new_inputs_warns_of_the_repetition(
    shop, edits, ending, finding
):
    saved = [RESERVED, {**CHARGED, "inputs": "0123456789ab"}]
    task_id = shop.order(*saved, {"name": "nap#1", "sleep": 0} if ending else SLEEPING, **ending)

    done = shop.run("replay", task_id, "shop", "--dry-run", edits=edits)

    assert finding in done.stdout
    assert "it would run twice: add that to renamed_steps" in done.stdout


def test_a_patch_can_go_when_all_workflows_take_the_new_path(shop):
    shop.order({"name": "patch:first", "result": True}, RESERVED, CHARGED, SLEEPING)

    done = shop.run("check", "shop", edits=(BEGIN, f'{BEGIN}    await context.patched("first")\n'))

    assert "order: the patch 'first' can be removed" in done.stdout


SCHEDULED = f'from quorate import schedule\n@schedule(every={DECADE}, arguments={{"stage": "x"}})\n'


def test_a_schedule_that_the_code_declares_anew_only_needs_apply(shop):
    shop.client.put_schedule("pack", old_pack.submission(1, 2), every=DECADE)

    kept = shop.run("check", "shop")
    replaced = shop.run("check", "shop", edits=('@task("pack")', SCHEDULED + '@task("pack")'))

    assert "pack: misfit, 1 schedule" in kept.stdout
    assert "pack: needs_apply, 1 schedule" in replaced.stdout
    assert (kept.returncode, replaced.returncode) == (1, 0)


def test_a_schedule_that_the_deployment_will_start_is_listed(shop):
    done = shop.run("check", "shop", edits=('@task("pack")', SCHEDULED + '@task("pack")'))

    assert (done.returncode, "pack: new_schedule, 1 schedule" in done.stdout) == (0, True)


def test_a_schedule_that_apply_renames_only_needs_apply(shop):
    old, new = (('@task("pack")', f'{SCHEDULED}@task("{name}")') for name in ("pack", "wrap"))
    shop.run("apply", "shop", "--application", "eu", edits=old, role="admin")

    ours = shop.run("check", "shop", "--application", "eu", edits=new)
    foreign = shop.run("check", "shop", edits=new)
    assert shop.run("check", "shop", edits=old).returncode == 0  # It needs no --application.
    applied = shop.run("apply", "shop", "--application", "eu", edits=new, role="admin")

    assert "pack: needs_apply, 1 schedule" in ours.stdout
    assert "pack: no_handler, 1 schedule" in foreign.stdout
    assert (ours.returncode, foreign.returncode, "renamed" in applied.stdout) == (0, 1, True)


@pytest.mark.long
def test_a_terminal_gets_a_progress_bar(shop, command_line):
    shop.order(RESERVED, CHARGED, SLEEPING)
    (command_line.directory / "shop.py").write_text(SOURCE)
    ours, theirs = pty.openpty()

    subprocess.run(
        command_line.command("check", "shop", "--url", shop.url),
        cwd=command_line.directory,
        env=command_line.environment | {"QUORATE_TOKEN": shop.tokens["read"]},
        stderr=theirs,
        check=True,
    )

    os.close(theirs)
    with os.fdopen(ours, "rb", buffering=0) as terminal:
        assert f"[{'#' * 30}] 1 of 1 tasks".encode() in terminal.read(10_000)


# Replays in the terminal.


def test_a_waiting_workflow_replays_from_a_file_without_effects(shop, command_line):
    task_id = shop.order(RESERVED, CHARGED, SLEEPING)
    shop.run("task", task_id, "--export", "order.json")

    done = shop.run("replay", "order.json", "shop")

    assert done.stdout.splitlines() == [
        f"Replaying the blocked task {task_id} of type order, with 3 saved steps.",
        "It would now wait for 'cool-off#1'.",
    ]
    assert (command_line.directory / "order.json").stat().st_mode & 0o777 == 0o600


@pytest.mark.parametrize(
    ("flags", "answer", "status"),
    [((), "n\n", 130), ((), "", 2), (("--dry-run",), "", 0), ((), "y\n", 0), (("--yes",), "", 0)],
)
def test_unsaved_steps_run_only_after_a_confirmation(shop, flags, answer, status):
    task_id = shop.order(RESERVED, error="a bug")
    before = state_of(shop.client)

    done = shop.run("replay", task_id, "shop", *flags, given=answer, role="admin")

    effects = [line for line in done.stdout.splitlines() if "EFFECT" in line]
    assert effects == ["EFFECT charge"] * (answer == "y\n" or "--yes" in flags)
    assert done.returncode == status
    assert state_of(shop.client) == before


def test_a_plain_task_runs_only_after_a_confirmation(shop):
    task_id = shop.client.submit("pack", "x").id

    refused = shop.run("replay", task_id, "shop", given="n\n")
    agreed = shop.run("replay", task_id, "shop", given="y\n")

    assert "EFFECT" not in refused.stdout
    assert agreed.stdout.endswith("EFFECT pack\nIt returned 3\n")


def test_the_debugger_opens_in_the_function_of_a_failed_step_and_nothing_compensates(shop):
    task_id = shop.order(RESERVED, DECLINED, stage="compensating", error="declined")
    flags = "--from", "charge", "--yes", "--pdb"

    done = shop.run("replay", task_id, "shop", *flags, given="p stage * 2\ncontinue\n")

    assert '-> raise GiveUp("declined")' in done.stdout
    assert "compensatingcompensating" in done.stdout
    assert ("EFFECT" in done.stdout, done.returncode) == (False, 1)


def test_a_saved_failure_is_shown_with_the_way_to_its_function(shop):
    task_id = shop.order(RESERVED, DECLINED, error="declined")
    edits = "except StepFailed", "except KeyError"

    done = shop.run("replay", task_id, "shop", "--pdb", edits=edits, given="where\ncontinue\n")

    assert "That failure is saved. To run the step here, add --from 'charge#1'." in done.stdout
    assert '-> receipt = await context.step("charge", charge, stage)' in done.stdout


def test_a_piped_traceback_has_its_own_lines(shop):
    task_id = shop.order(RESERVED, DECLINED, error="declined")

    done = shop.run("replay", task_id, "shop", edits=("except StepFailed", "except KeyError"))

    assert "Traceback (most recent call last):" in done.stderr.splitlines()


@pytest.mark.parametrize("source", ["01a2bfd9", "01a2bfdb-14d4-7bf1-8135-92f380e8999f"])
def test_a_source_that_is_neither_a_file_nor_a_task_is_refused(shop, source):
    done = shop.run("replay", source, "shop")

    assert done.stderr.startswith(f"quorate: {source!r} is neither a file nor ")


def test_an_unknown_step_is_refused_with_the_known_ones(shop):
    done = shop.run("replay", shop.order(RESERVED, error="a bug"), "shop", "--from", "pay")

    assert done.stderr == "quorate: the task has no step 'pay'; its steps are: reserve#1\n"


@pytest.mark.long
def test_large_values_and_many_pages_of_steps_are_checked_exported_and_replayed(
    quorate_cluster, command_line, monkeypatch
):
    source = """
from quorate import Context, task

@task("copy")
def copy(text: bytes) -> bytes:
    return text

@task("large")
async def large(context: Context, text: bytes) -> None:
    copied = await context.step("copy", copy, text)
    numbers = await context.all(context.step("count", abs, each) for each in range(2_500))
    assert (copied, len(text), sum(numbers)) == (text, 3 << 20, 3_123_750)
    await context.signal("go")
"""
    (command_line.directory / "shop.py").write_text(source)
    module = loaded(source, monkeypatch)
    quorate_cluster.serve(module)
    task_id = module.large.submit(b"\xff" * (3 << 20)).id
    quorate_cluster.run_until_idle(timeout=None)
    url = {"QUORATE_URL": quorate_cluster.url}

    checked = command_line.run("check", "shop", **url)
    command_line.run("task", task_id, "--export", "large.json", **url)
    replayed = command_line.run("replay", "large.json", "shop")

    assert checked.stdout.startswith("Found no problems in 0 tasks, 1 workflow")
    assert replayed.stdout.endswith("2,501 saved steps.\nIt would now wait for 'signal:go#1'.\n")


# Files, and the helper for tests.


@pytest.fixture
def export(shop, command_line):
    shop.run("task", shop.order(RESERVED, CHARGED, SLEEPING), "--export", "order.json")
    return command_line.directory / "order.json"


async def test_an_export_is_a_regression_test(export, monkeypatch):
    assert_replays(export, loaded(SOURCE, monkeypatch))

    with pytest.raises(AssertionError, match=r"dropped_field: the saved field Receipt\.is_paid"):
        assert_replays(export, loaded(edited("is_paid", "paid"), monkeypatch).fulfil)


def test_a_regression_test_can_accept_findings(export, monkeypatch):
    changed = loaded(edited("is_paid", "paid"), monkeypatch)

    assert_replays(export, changed, accept=["dropped_field:order"])

    with pytest.raises(AssertionError, match="dropped_field"):
        assert_replays(export, changed, accept=["dropped_field:mail", "late_step"])
    with pytest.raises(ConfigurationError, match="'droped' must begin with one of"):
        assert_replays(export, changed, accept=["droped"])


def test_a_run_from_a_failed_step_tells_the_bug_from_its_fix(
    shop, command_line, monkeypatch, caplog
):
    task_id = shop.order(RESERVED, DECLINED, stage="compensating", error="declined")
    shop.run("task", task_id, "--export", "failed.json")
    file = command_line.directory / "failed.json"
    short = (
        "except StepFailed",
        "except KeyError",
        CHARGE,
        f"{CHARGE}        return receipt.number\n",
    )
    buggy = loaded(edited(*short), monkeypatch)

    assert_replays(file, buggy)
    assert "Traceback" not in caplog.text
    with pytest.raises(AssertionError, match=r"fails when it runs from 'charge': .*declined"):
        assert_replays(file, buggy, run_from="charge")

    mended = loaded(edited(*short, 'raise GiveUp("declined")', "pass"), monkeypatch)
    assert assert_replays(file, mended, run_from="charge") == 7
    assert mended.world.effects == [("compensating", "charge")]


def test_a_run_from_a_step_that_runs_no_function_is_refused(export, monkeypatch):
    with pytest.raises(ConfigurationError, match="would run no function"):
        assert_replays(export, loaded(SOURCE, monkeypatch), run_from="cool-off")


def test_a_file_that_is_no_whole_export_gets_a_clear_error(export):
    text = export.read_bytes()
    contents = {
        text[: len(text) // 2]: "is cut off or damaged",
        text[:-3]: "is cut off or damaged",
        b"": "is not a file that `quorate task ID --export` has written",
        b'{"id": 1}': "is not a file",
        pickle.dumps(json.loads(text)): "is not a file",
        text.replace(b'"version": 1', b'"version": 2'): "has the format version 2, but",
        text.replace(b'"added"', b'"x"'): r"is damaged: .* `added` - at `\$.steps.steps\[0\]`",
    }

    for content, error in contents.items():
        export.write_bytes(content)
        with pytest.raises(ConfigurationError, match=error):
            assert_replays(export)
