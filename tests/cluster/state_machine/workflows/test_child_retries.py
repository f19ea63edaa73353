"""Mending one child touches no other. `a` has the children `b` and `c`, and `b` has `g`."""

from dataclasses import replace

import pytest

from quorate.base.values.new_task import Debounce
from quorate.base.values.rule_versions import NEWEST_VERSION
from quorate.cluster.state_machine.archiving.part import SetArchive
from quorate.cluster.state_machine.commands import RaiseVersion, Refusal
from quorate.cluster.state_machine.erasing.erasures import EraseTenant
from quorate.cluster.state_machine.model import FAILED
from quorate.cluster.state_machine.operations.archived_tasks import PlanAction
from quorate.cluster.state_machine.operations.commands import ActOnTasks, RetryDead
from quorate.cluster.state_machine.operations.queries import GetOperation
from quorate.cluster.state_machine.operations.records import OperationKind
from quorate.cluster.state_machine.read_only.searches.causes import ListCauses
from quorate.cluster.state_machine.read_only.searches.queries import ListTasks
from quorate.cluster.state_machine.records.task_filter import TaskFilter
from quorate.cluster.state_machine.resubmitting import exporting
from quorate.cluster.state_machine.tasks.commands import Cancel, DeleteTask, Retry, Submit
from quorate.cluster.state_machine.workflows.commands import AddSteps, NewStep
from tests.cluster.state_machine.archive.archiving import TINY
from tests.cluster.state_machine.archive.test_equivalence import listed
from tests.cluster.state_machine.workflows.conftest import DAY_MS, new, saved, sleep
from tests.cluster.state_machine.workflows.test_resuming import RAISED, Family

ALONE = Retry("b", may_be_alone=True)
IN_BULK = ActOnTasks("o", OperationKind.RETRY_CHILDREN, TaskFilter(FAILED))
OWN = ("default",)
archived_or_not = pytest.mark.parametrize("block_rows", [0, 1])


class Mender(Family):
    def fail_child(self, *others, **options):
        self.block("a", new("b", **options), *others)
        self.break_down("b", saved("charge"), RAISED)

    def fail_three(self, **options):
        self.block("a", new("b"))
        self.block("b", new("g", **options))
        self.break_down("g", saved("charge"), RAISED)
        self.give_up("b")
        self.give_up("a")

    def archive(self, block_rows):
        self.do(SetArchive(TINY._replace(block_rows=block_rows)))
        self.left_after(DAY_MS // 2)

    def operate(self, command=IN_BULK):
        self.do(command)
        self.left_after(0)
        return self.machine.answer(GetOperation(command.operation_id))

    def erase(self):
        self.operate(EraseTenant("e", "acme"))


@pytest.fixture
def driver():
    driver = Mender(10)
    yield driver
    driver.left_after(0)


def test_a_child_goes_on_in_place_while_its_sibling_waits(driver):
    driver.fail_child(new("c"))
    sibling = driver.task("c")
    assert "quorate resume --parent a" in driver.do(Retry("a")).detail

    driver.do(Retry("b"))

    assert (list(driver.steps("b")), driver.task("c")) == (["charge"], sibling)
    driver.succeed("b")
    assert driver.ends("a") == {"b": "completed", "c": "open"}


@archived_or_not
def test_failed_ancestors_wait_for_the_child_again(driver, block_rows):
    driver.fail_three()
    driver.archive(block_rows)

    driver.do(Retry("g"))

    assert driver.statuses("a", "b", "g") == ["blocked", "blocked", "pending"]


def test_a_failed_parent_replays_only_after_all_retried_children(driver):
    driver.fail_child(new("c"), new("d"))
    for each in "cda":
        driver.give_up(each)

    driver.entry(Retry("b"), Retry("c"))
    driver.succeed("b")

    assert driver.statuses("a", "d") == ["blocked", "failed"]
    driver.succeed("c")
    assert driver.status("a") == "pending"


def test_a_running_parent_cannot_act_on_the_former_failure(driver):
    driver.fail_child()
    token = driver.start("a").token

    driver.do(Retry("b"))

    assert driver.fail("a", token, retry=False).refusal is Refusal.LEASE_LOST


def test_a_sleep_that_has_lost_against_the_failure_starts_again(driver):
    driver.fail_child(sleep("deadline"))
    driver.signal("a")
    driver.break_down("a", NewStep("deadline", cancel=True))

    driver.do(Retry("b"))

    assert "deadline" not in driver.steps("a")


def _restart(driver):
    driver.start("a")
    driver.restart("a")


def _complete_without_it(driver):
    driver.give_up("a")
    driver.do(Retry("a"))
    driver.succeed("a")


@archived_or_not
@pytest.mark.parametrize(
    ("act", "reason"),
    [
        (lambda driver: driver.succeed("a"), "has completed"),
        (lambda driver: driver.break_down("a", saved("refund")), "has added a step"),
        (lambda driver: driver.break_down("a", saved("refund")), "quorate resume a --dry-run."),
        (lambda driver: driver.do(Cancel("a")), "was cancelled"),
        (lambda driver: driver.do(Cancel("a", force=True)), "quorate resume a."),
        (lambda driver: driver.delete("a", queues=("other",)), "is gone"),
        (_restart, "has restarted"),
        (_complete_without_it, "has completed without it"),
    ],
)
def test_a_child_runs_only_alone_after_its_parent_has_gone_on(driver, act, reason, block_rows):
    driver.fail_child()
    act(driver)
    driver.archive(block_rows)
    before, refused = driver.find("a"), driver.do(Retry("b"))

    driver.do(ALONE)
    driver.give_up("b")
    driver.do(Retry("b"))
    driver.succeed("b")

    assert (reason in refused.detail, refused.detail.endswith("b --alone")) == (True, True)
    assert driver.find("a") == before


@pytest.mark.parametrize(("is_dead", "left"), [(True, "b"), (False, "")])
def test_a_child_that_ran_alone_is_kept_for_as_long_as_its_archived_parent(driver, is_dead, left):
    driver.fail_child()
    driver.block("a", saved("refund"))
    driver.do(ALONE)
    driver.give_up("a") if is_dead else driver.succeed("a")
    driver.archive(1)

    driver.give_up("b")

    assert driver.left_after(3 * DAY_MS) == left


def test_a_completed_parent_is_the_obstacle_also_below_an_unfinished_one(driver):
    driver.block("a", new("b"))
    driver.block("b", new("g"))
    driver.give_up("g")
    driver.succeed("b")

    assert "its ancestor b has completed" in driver.do(Retry("g")).detail


def test_a_debounced_parent_does_not_go_on_after_newer_data(driver):
    first = new("a", key="k", delay_ms=1)
    first = first._replace(extras=first.extras._replace(debounce=Debounce(1)))
    driver.do(Submit((first,)))
    driver.after(1)
    driver.fail_both()

    driver.do(Submit((first._replace(id="newer"),)))

    assert "is debounced" in driver.do(Retry("b")).detail


def test_a_parent_of_an_earlier_version_cannot_wait_again(driver):
    driver.replay = 2
    driver.fail_child()

    assert "Quorate 0.4" in driver.do(Retry("b")).detail


def test_a_retry_of_the_parent_leaves_a_child_that_ran_alone(driver):
    driver.fail_child()
    driver.do(Cancel("a", force=True))
    driver.do(ALONE)

    driver.do(Retry("a"))

    assert driver.ends("a") == {"b": "failed"}


@pytest.mark.parametrize("is_by_parent", [False, True])
def test_only_siblings_that_the_parent_has_cancelled_need_its_retry(driver, is_by_parent):
    driver.fail_child(new("c"))
    driver.signal("a") if is_by_parent else driver.do(Cancel("c"))
    driver.give_up("a")

    reply = driver.do(Retry("b"))

    assert ("quorate resume a." in getattr(reply, "detail", "")) == is_by_parent
    assert driver.status("c") == "cancelled"


@pytest.mark.parametrize(
    ("start", "fails", "reason"),
    [(None, False, "about to resume"), (None, True, "not come to it"), ("b", False, "discarded")],
)
def test_a_child_without_a_step_does_not_even_run_alone(driver, start, fails, reason):
    driver.fail_both()
    driver.do(Retry("a", from_step=start))
    if fails:
        driver.give_up("a")

    assert reason in driver.do(ALONE).detail


def test_a_failed_parent_needs_its_key_again(driver):
    driver.put("a", key="k")
    driver.fail_both()
    driver.put("other", key="k")
    assert "is in use" in driver.do(ALONE).detail
    driver.succeed("other")

    driver.do(Retry("b"))
    driver.put("next", key="k")

    assert driver.machine.state.task("a").has_key


@archived_or_not
def test_a_filter_retries_exactly_the_failed_children_that_can_go_on(driver, block_rows):
    driver.fail_three()
    driver.block("x", new("y"), new("z"))
    driver.give_up("y")
    driver.do(Cancel("z"))
    driver.succeed("x")
    driver.archive(block_rows)
    shares = listed(driver, ListCauses(IN_BULK.filter, of_children=True))
    others = listed(driver, ListTasks(TaskFilter(skips_children=True)))
    assert others == listed(driver, ListTasks(skips_children=True))

    operation = driver.operate()

    assert {name for each in shares for name in each.types} == {"b", "g"}
    assert (operation.done, operation.skipped) == (1, 1)
    assert driver.statuses("a", "b", "y") == ["blocked", "pending", "failed"]
    driver.operate(replace(IN_BULK, operation_id="p", may_be_alone=True))
    assert driver.statuses("x", "y", "z") == ["completed", "pending", "cancelled"]


each_bulk_retry = pytest.mark.parametrize(
    "command", [IN_BULK, replace(IN_BULK, action=OperationKind.RETRY), RetryDead("o")]
)


@archived_or_not
@each_bulk_retry
@pytest.mark.parametrize("keeps_keys", [True, False])
def test_a_retry_of_many_tasks_can_keep_the_keys(driver, block_rows, command, keeps_keys):
    driver.fail_both(RAISED)
    driver.archive(block_rows)

    driver.operate(replace(command, keeps_keys=keeps_keys))
    if command != IN_BULK:
        driver.replay_child()

    assert (driver.status("b"), not driver.page("b").discarded) == ("pending", keeps_keys)


@each_bulk_retry
def test_a_retry_with_other_keys_is_no_repetition_of_an_operation(driver, command):
    driver.operate(command)

    assert driver.do(replace(command, keeps_keys=True)).refusal is Refusal.OPERATION_CONFLICT


@each_bulk_retry
def test_earlier_rules_cannot_keep_the_keys_of_many_tasks(command):
    assert Mender(7).do(replace(command, keeps_keys=True)).refusal is Refusal.UPGRADE_PENDING


@pytest.mark.parametrize(
    ("version", "left", "counted"),
    [(7, [], ()), (NEWEST_VERSION, ["begun:ship"], (("note:end", 1),))],
)
def test_a_retry_with_the_old_keys_does_not_hide_from_the_next_run(version, left, counted):
    driver = Mender(version)
    driver.fail_both(RAISED, RAISED._replace(name="note:end"))

    driver.do(Retry("b", keeps_keys=True))

    assert (list(driver.steps("b")), driver.page("b").discarded) == (left, counted)


@pytest.mark.parametrize(("version", "option"), [(7, ""), (8, " --keep-keys")])
def test_a_stopped_retry_advises_to_keep_the_keys_of_the_other_children(version, option):
    driver = Mender(version)
    driver.fail_both(saved("charge"), RAISED)
    driver.entry(DeleteTask("b"), Retry("a"))

    driver.replay_child()

    assert driver.task("a").error.endswith(f"quorate retry a{option} --anew b")


def test_a_full_cluster_cuts_the_retry_of_archived_children_short(driver):
    driver.fail_both()
    driver.archive(1)
    driver.machine.state.memory_bytes_max = driver.machine.state.bytes_used

    assert driver.operate().is_cut_short


def test_a_child_that_failed_under_the_released_rules_is_retried_after_the_upgrade():
    driver = Mender(6)
    driver.fail_both()
    assert "retry its parent" in driver.do(Retry("b")).detail
    assert {driver.do(each).refusal for each in (ALONE, IN_BULK)} == {Refusal.UPGRADE_PENDING}
    driver.do(Retry("a"))
    driver.replay_child(payload=b"[]")

    driver.do(RaiseVersion(NEWEST_VERSION))
    driver.do(Retry("b"))

    assert driver.statuses("a", "b") == ["blocked", "pending"]


def _stop_at_b(driver, **options):
    driver.fail_child(new("c"))
    driver.break_down("c", saved("charge"))
    driver.give_up("a")
    driver.do(Retry("a", **options))
    driver.start("a")
    driver.add("a", new("b2", type="b")._replace(payload=b"[]"), new("c2", type="c"))
    driver.replay_child(payload=b"[]")


@pytest.mark.parametrize(("anew", "sibling"), [((), "c"), (("c",), "c2")])
def test_a_child_that_cannot_go_on_keeps_no_sibling_back(driver, anew, sibling):
    _stop_at_b(driver, anew=anew)

    driver.succeed(sibling)
    driver.replay_child(payload=b"[]")

    assert "(b, failed)" in driver.task("a").error
    assert "`anew` would repeat 1 completed step." in driver.task("a").error


def test_a_child_that_has_stopped_a_retry_can_be_retried_while_its_sibling_runs(driver):
    _stop_at_b(driver)

    driver.do(Retry("b"))

    assert (driver.status("b"), driver.replay_child(payload=b"[]")) == ("pending", "b")


def test_the_retry_of_a_sibling_shows_the_handler_no_stop(driver):
    _stop_at_b(driver)
    driver.give_up("c")
    driver.replay_child(payload=b"[]")

    driver.do(Retry("c"))
    driver.succeed("c")

    assert "b" not in [step.name for step in driver.start("a").steps.steps]


def test_the_retry_of_a_sibling_does_not_resume_a_child_that_has_stopped(driver):
    _stop_at_b(driver)
    driver.give_up("c")
    driver.replay_child(payload=b"[]")
    driver.do(Retry("c"))
    driver.succeed("c")

    driver.replay_child()

    assert driver.statuses("a", "b") == ["failed", "failed"]


def test_the_error_counts_the_children_that_it_does_not_name(driver):
    names = [f"c{number}" for number in range(11)]
    driver.block("a", *[new(each, queue="other") for each in names])
    driver.do(Cancel("a", force=True))
    driver.do(Retry("a", visible=OWN))
    driver.start("a")

    driver.add("a", *[new(f"new {each}", type=each) for each in names])

    assert "1 more cannot go on" in driver.task("a").error


def test_no_error_advises_to_repeat_a_child_that_somebody_has_cancelled(driver):
    driver.block("a", new("b"))
    driver.block("b", saved("charge"), sleep("nap"))
    driver.do(Cancel("b", force=True))
    driver.give_up("a")
    driver.do(Retry("a"))

    driver.replay_child(payload=b"[]")

    assert (driver.status("a"), "--anew" in driver.task("a").error) == ("failed", False)


@pytest.mark.parametrize("replay", [2, 3])
@pytest.mark.parametrize("moment", ["pending", "ended", "archived", "retried"])
def test_no_plain_retry_revives_an_erased_child(driver, moment, replay):
    driver.replay = replay
    driver.block("a", new("b", tenant="acme"))
    if moment == "pending":
        driver.erase()
    else:
        driver.give_up("b")
    driver.give_up("a")
    driver.archive(moment == "archived")
    if moment in ("ended", "archived"):
        driver.erase()
    driver.do(Retry("a", anew=("b",)))
    if moment == "retried":
        driver.erase()

    assert (driver.replay_child(), driver.find("b")) == ("b", None)
    driver.fail("a", retry=False)
    driver.do(Retry("a", from_step="b"))
    assert driver.status(driver.replay_child()) == "pending"


@pytest.mark.parametrize("payload", [b"{}", b"[]"])
def test_a_child_with_an_erased_descendant_does_not_start_anew(driver, payload):
    driver.fail_three(tenant="acme")
    driver.archive(1)
    driver.erase()
    retry = Retry("a", anew=("b",))

    driver.do(retry)

    assert driver.replay_child(payload=payload) == "b"
    assert "--anew" not in (driver.task("a").error or "")


@pytest.mark.parametrize("stage", range(4))
def test_the_erasure_of_a_replaced_child_leaves_its_successor_alone(driver, stage):
    driver.fail_child(tenant="acme")
    driver.give_up("a")
    driver.do(Retry("a", from_step="b"))
    if stage:
        driver.give_up(driver.replay_child())
        driver.complete("a") if stage == 3 else driver.fail("a", retry=False)
    if stage == 2:
        driver.do(Retry("a"))

    driver.erase()
    driver.do(Retry("a"))

    assert stage == 3 or driver.status(driver.replay_child()) == "pending"


@pytest.mark.parametrize(("rules", "kept"), [(6, []), (NEWEST_VERSION, ["b"])])
def test_no_retry_starts_a_child_that_an_erasure_has_refused(rules, kept):
    driver = Mender(rules)
    driver.do(EraseTenant("e", "acme"))
    driver.break_down("a", new("b", tenant="acme"))

    driver.do(Retry("a"))

    assert list(driver.steps("a")) == kept


@pytest.mark.parametrize(
    "command",
    [
        Retry("a"),
        Retry("a", anew=("g",)),
        RetryDead("o"),
        replace(IN_BULK, action=OperationKind.RETRY),
    ],
)
def test_a_retry_stops_at_a_descendant_outside_the_queues_of_its_token(driver, command):
    driver.fail_three(queue="other")

    driver.do(replace(command, visible=OWN))
    driver.left_after(0)
    driver.replay_child()

    assert (driver.replay_child("b", "g", queue="other"), driver.status("g")) == ("g", "failed")
    assert "token may not use" in driver.task("b").error


@pytest.mark.parametrize(("queue", "is_replaced"), [("default", True), ("other", False)])
def test_a_child_that_is_gone_counts_by_the_queue_of_its_successor(driver, queue, is_replaced):
    driver.fail_both()
    driver.delete("b")

    driver.do(Retry("a", anew=("b",), visible=OWN))

    assert (driver.replay_child(queue=queue) != "b") == is_replaced


@archived_or_not
@pytest.mark.parametrize("command", [RetryDead("o"), replace(IN_BULK, action=OperationKind.RETRY)])
def test_a_bulk_retry_leaves_what_has_failed_since_its_check(driver, command, block_rows):
    driver.fail_both()
    checked = driver.machine.state.newest_arrival
    driver.break_down("late", RAISED)
    driver.archive(block_rows)

    assert driver.operate(replace(command, ended_by=checked)).done == 1
    assert driver.status("a") == "pending"


def test_a_child_is_not_retried_by_a_token_that_lacks_its_parent(driver):
    driver.fail_child(queue="other")

    assert "token may not use" in driver.do(replace(ALONE, visible=("other",))).detail


def test_a_workflow_from_a_backup_goes_on_before_its_children_are_mended(driver):
    driver.fail_child(new("c"), new("d", tenant="acme"), new("e"))
    driver.do(Cancel("e"))
    parts = list(exporting.commands(driver.machine.state, driver.machine.state.task("a"), "noon"))
    driver.delete("a")
    driver.left_after(0)
    driver.entry(*parts)
    driver.erase()
    assert driver.operate().skipped == 1

    driver.do(Retry("a", anew=("d",)))
    driver.do(Retry("b"))

    assert driver.ends("a") == {"b": "open", "c": "open", "d": "cancelled", "e": "cancelled"}


@pytest.mark.parametrize(
    ("is_uncertain", "inputs", "is_warned"),
    [(True, "bob", True), (True, "ann", False), (True, None, False), (False, "bob", False)],
)
def test_a_kept_key_with_other_inputs_gives_a_warning(driver, is_uncertain, inputs, is_warned):
    driver.block("a", new("b"))
    driver.break_down("b", RAISED._replace(inputs="ann", is_uncertain=is_uncertain))
    driver.do(Retry("b"))

    shown = driver.start("b").steps.steps
    driver.add("b", saved("ship")._replace(inputs=inputs))

    assert not any(each.inputs for each in shown)
    assert bool(driver.task("b").warnings) == is_warned


def test_a_stop_waits_while_further_children_follow(driver):
    driver.fail_both()
    driver.do(Retry("a"))
    changed = new("b2", type="b")._replace(payload=b"[]")
    command = AddSteps("a", driver.start("a").token, (NewStep("b", task=0),), (changed,), replay=3)

    driver.do(replace(command, has_more=True))
    assert (driver.status("a"), "b" in driver.steps("a")) == ("processing", False)
    driver.do(command)

    assert driver.task("a").error.startswith("retry_stopped")


def test_a_bulk_retry_passes_by_a_child_that_was_deleted_after_the_search(driver):
    driver.fail_child()
    driver.do(IN_BULK)
    found = driver.machine.answer(PlanAction())

    driver.do(DeleteTask("b"))
    driver.do(found)

    assert driver.machine.answer(GetOperation("o")).done == 0


def test_what_is_said_of_children_from_a_backup_is_what_happens(driver):
    driver.block("a", new("b"), new("c"))
    parts = list(exporting.commands(driver.machine.state, driver.machine.state.task("a"), "noon"))
    driver.delete("a")
    driver.left_after(0)
    driver.entry(*parts)
    driver.delete("c")
    assert "is from a backup" in driver.do(Cancel("b")).detail

    driver.do(Retry("a", anew=("b",)))

    assert driver.ends("a") == {"c": "cancelled"}
