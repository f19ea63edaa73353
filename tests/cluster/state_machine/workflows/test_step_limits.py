"""A function begins only when its rates admit it, and waits in a line until then."""

import pytest

from quorate.cluster import codec
from quorate.cluster.state_machine.flow_control.commands import DeleteLimit, ResumeLimit, SetLimit
from quorate.cluster.state_machine.flow_control.queries import ListUnknownLimits
from quorate.cluster.state_machine.read_only.problems.queries import CountTroubles
from quorate.cluster.state_machine.records.settings import LimitSettings, Rate
from quorate.cluster.state_machine.tasks.commands import Cancel, Wake
from quorate.cluster.state_machine.workflows.steps.step_limits import ADVANCE_MS, LATE_MS, REVIEW_MS
from tests.cluster.state_machine.workflows.conftest import (
    DAY_MS,
    LEASE_MS,
    deletes_unfinished,
    saved,
)
from tests.cluster.state_machine.workflows.functions import FunctionDriver, begun, raised

API = (("api", 1),)
BOTH = (("all", 1), ("api", 1))
EARLY_MS, MARGIN_MS = ADVANCE_MS // 2, 500


class LimitDriver(FunctionDriver):
    def limit(self, name="api", every_ms=4_000, **settings):
        """Set a rate that, with its margin, admits a function after exactly *every_ms*."""
        count = every_ms and 1 + 11 * MARGIN_MS // every_ms
        rate = every_ms and Rate(count, count * every_ms - MARGIN_MS, 1)
        self.do(SetLimit(name, LimitSettings(rate=rate, **settings)))

    def ask(self, task_id, limits=API, **options):
        """Begin the function "f" of a task, and suspend the task if the function must wait."""
        if self.find(task_id) is None or self.status(task_id) != "processing":
            self.start(task_id, **options)
        self.add(task_id, begun("f", limits=limits))
        step = self.steps(task_id)["f"]
        if step.starts_in_ms is not None:
            return "starts", step.starts_in_ms
        self.suspend(task_id, "f")
        return "waits", step.until_ms - self.wall_ms

    def pause(self, task_id, ms):
        self.add(task_id, raised("f", limits=API))
        return self.blame("f", pause="api", retry_after_ms=ms)


@pytest.fixture
def driver(rules):
    driver = LimitDriver(rules)
    driver.limit()
    yield driver
    driver.reload()


def test_functions_get_turns_in_the_order_in_which_they_ask(driver):
    answers = [driver.ask(each) for each in "abc"]

    assert answers == [("starts", 0), ("waits", 4_000), ("waits", 8_000)]
    assert driver.statuses("b", "c") == ["blocked", "blocked"]
    assert driver.task("b").waiting_detail == "the task waits for the limit api of 'f'"
    assert driver.steps("b")["f"].limits == API
    assert driver.task("c").blocked_until_ms == driver.wall_ms + 8_000


def test_a_function_returns_before_its_turn_and_takes_its_units_in_advance(driver):
    for each in "abc":
        driver.ask(each)
    driver.reload()

    driver.after(4_000 - EARLY_MS)

    assert driver.statuses("b", "c") == ["pending", "blocked"]
    assert driver.ask("d") == ("waits", 8_000 + EARLY_MS), "a newcomer must not take its turn"
    assert driver.ask("b") == ("starts", EARLY_MS)


def test_a_short_wait_without_a_line_is_left_to_the_worker(driver):
    driver.limit(every_ms=600)

    assert [driver.ask(each) for each in "abc"] == [
        ("starts", 0),
        ("starts", 600),
        ("waits", 1_200),
    ]


def test_a_turn_that_was_missed_gives_no_right_to_start(driver):
    for each in "abc":
        driver.ask(each)

    driver.after(9_000)

    assert [driver.ask("c"), driver.ask("b")] == [("starts", 0), ("waits", 4_000)]


def test_a_function_keeps_its_place_if_the_one_before_it_began_late(driver):
    for each in "abcd":
        driver.ask(each)
    driver.after(5_000)
    driver.ask("b")
    driver.after(3_000 - EARLY_MS)

    assert driver.ask("c") == ("waits", 1_000 + EARLY_MS)


@pytest.mark.parametrize(("period_ms", "longer_ms"), [(2_000, 2_200), (60_000, 60_500)])
def test_functions_keep_a_margin_in_each_period(driver, period_ms, longer_ms):
    driver.do(SetLimit("api", LimitSettings(rate=Rate(2, period_ms, 1))))

    assert [driver.ask(each) for each in "abc"][-1] == ("waits", longer_ms)


def test_a_repeated_request_takes_no_further_units(driver):
    driver.ask("a")

    assert [driver.ask("a"), driver.ask("b")] == [("starts", 0), ("waits", 4_000)]


def test_units_and_tasks_count_against_the_same_rate(driver):
    driver.start("task", limits=API)

    assert driver.ask("a", (("api", 3),)) == ("waits", 3_750), "a task keeps no margin"
    assert driver.ask("b") == ("waits", 15_750)


def test_each_tenant_has_a_line_of_its_own(driver):
    driver.limit(per_tenant=True)
    answers = [driver.ask(each, tenant="x") for each in "abc"]
    driver.reload()

    assert answers[-1] == ("waits", 8_000)
    assert driver.ask("d", tenant="y") == ("starts", 0)
    assert driver.ask("e", tenant="x") == ("waits", 12_000)


def test_a_slow_tenant_does_not_close_a_shared_limit_in_advance(driver):
    driver.limit(every_ms=900, per_tenant=True)
    driver.limit("all", every_ms=10)
    driver.ask("a", BOTH, tenant="x")

    assert driver.ask("b", BOTH, tenant="x") == ("waits", 900)
    assert driver.ask("c", BOTH, tenant="y") == ("starts", 10)


def test_a_function_that_has_come_early_in_vain_waits_for_its_turn(driver):
    driver.limit(every_ms=1_500)
    driver.limit("all", every_ms=1_000)
    for each in "abcde":
        driver.ask(each, (("all", 1),))
    for each in "fxy":
        driver.ask(each, BOTH)
    driver.after(3_500)
    driver.ask("g")
    driver.after(1_100)

    assert driver.ask("f", BOTH) == ("waits", 400)
    assert driver.status("f") == "blocked"


def test_a_long_wait_ends_soon_after_the_limit_has_changed(driver):
    driver.limit(every_ms=3_600_000)
    driver.ask("a")
    driver.ask("b")
    driver.after(REVIEW_MS)
    assert driver.status("b") == "blocked"

    assert driver.do(DeleteLimit("api")).refusal == "limit_in_use"
    driver.limit(every_ms=10)
    driver.after(REVIEW_MS)

    assert driver.ask("b") == ("starts", 0)


@pytest.mark.parametrize("every_ms", [100, None])
def test_a_function_can_pause_its_limit_until_an_operator_resumes_it(driver, every_ms):
    driver.limit(every_ms=every_ms)
    driver.ask("a")
    driver.pause("a", 60_000)

    assert driver.ask("b") == ("waits", 60_000)
    driver.after(REVIEW_MS)
    assert driver.status("b") == "blocked"
    driver.do(ResumeLimit("api"))
    driver.after(REVIEW_MS)
    assert driver.ask("b") == ("starts", 0)


def test_a_function_waits_until_its_limit_exists(driver):
    assert driver.ask("a", (("other", 1),)) == ("waits", REVIEW_MS)
    driver.after(REVIEW_MS)
    driver.reload()
    waiting, listed = driver.task("a"), driver.machine.answer(ListUnknownLimits())
    census = driver.machine.answer(CountTroubles())

    driver.limit("other")
    driver.after(REVIEW_MS)

    assert waiting.waiting_detail == "the task waits for the missing limit other of 'f'"
    assert [(each.name, each.task_id) for each in listed] == [("other", "a")]
    assert [(each.kind, each.name) for each in census.result.found] == [("unknown_limit", "other")]
    assert (driver.ask("a", (("other", 1),)), driver.task("a").warnings) == (("starts", 0), ())


def test_under_rules_10_a_function_runs_without_a_missing_limit():
    driver = LimitDriver(10)

    assert driver.ask("a", (("other", 1),)) == ("starts", 0)
    assert driver.task("a").warnings[0].startswith("a step has run without the limit other, which")


def test_a_limit_with_a_concurrency_fails_the_task_and_keeps_its_results(driver):
    driver.limit(concurrency=2)

    driver.run(saved("done"), begun("f", limits=API))

    assert (driver.status("a"), list(driver.steps("a"))) == ("failed", ["done"])
    assert driver.task("a").error.startswith(
        "step 'f' names the limit api, which has a concurrency of 2, but a function can only"
    )


def test_a_start_that_the_worker_has_missed_takes_its_units_again(driver):
    driver.limit(every_ms=2_000)
    driver.ask("a")
    driver.after(LATE_MS)
    assert driver.ask("a") == ("starts", 0)

    driver.after(1)

    step = driver.steps("a")["f"]
    assert (step.starts_in_ms, step.until_ms) == (None, None)
    assert driver.ask("a") == ("waits", 2_000 - LATE_MS - 1)
    assert not driver.machine.state.task("a").run.steps.by_name["f"].is_uncertain


@pytest.mark.parametrize(
    "stop",
    [
        lambda driver, task_id: driver.do(Cancel(task_id, force=True)),
        lambda driver, task_id: (
            driver.do(Wake(task_id)),
            driver.start(task_id),
            driver.restart(task_id),
        ),
    ],
)
def test_nobody_waits_for_the_turns_of_functions_that_are_gone(driver, stop):
    driver.limit(every_ms=3_600_000)
    for each in "abcd":
        driver.ask(each)

    for each in "bc":
        stop(driver, each)
    driver.after(REVIEW_MS)

    assert driver.ask("d") == ("waits", 3_600_000 - REVIEW_MS)


@deletes_unfinished
def test_a_line_is_kept_until_a_quarter_of_it_is_unused(driver):
    for each in "abcdefg":
        driver.ask(each)

    driver.delete("c")
    driver.reload()
    assert driver.ask("h") == ("waits", 28_000)
    driver.delete("d")

    assert driver.ask("i") == ("waits", 4_000)


def test_a_function_that_waits_between_its_crashes_is_still_blamed(driver):
    driver.limit(every_ms=LEASE_MS + 5_000)
    crashes = 0

    while crashes < 5 and (driver.find("a") is None or driver.ends("a") == {"f": "open"}):
        what, wait_ms = driver.ask("a")
        driver.after(LEASE_MS if what == "starts" else wait_ms)
        driver.reload()
        crashes += what == "starts"

    assert (crashes, driver.ends("a")) == (3, {"f": "failed"})


def test_a_snapshot_can_hold_a_rate_that_is_used_up_for_centuries(driver):
    driver.ask("a", (("api", 1_000),))
    driver.limit(every_ms=3_650 * DAY_MS)
    driver.limit("all", every_ms=3_650 * DAY_MS)
    for each in "bcd":
        driver.ask(each, (("all", 1_000),))

    assert all(codec.dump_state_machine(driver.machine))
