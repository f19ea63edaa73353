"""Each button that resumes keeps the step keys, unless the user chooses to start over."""

import pytest
from playwright.sync_api import expect

from tests.browser.visits import take_picture
from tests.cli.commands import test_resume
from tests.waiting import until
from tests.worker.steps.test_kept_keys import Shop


def confirm(tab):
    tab.locator("dialog [value=yes]").click()
    expect(tab.locator("#notices")).to_contain_text("resumed", timeout=60_000)


def offers(tab):
    """The labels of the dialog's other ways."""
    tab.get_by_role("dialog").wait_for()
    return tab.locator("dialog > p button").all_inner_texts()


@pytest.mark.parametrize(
    ("page", "button", "count"),
    [
        ("failures", "Resume all", 2),
        pytest.param("tasks/{}", "Resume", 2, marks=pytest.mark.slow),
        ("tasks?status=failed", "Resume", 2),
        ("tasks/{}", "Resume the child c0#1", 1),
        ("failures", "Resume bill:", 2),
    ],
)
def test_a_button_charges_nobody_twice(visit, quorate_cluster, page, button, count):
    shop = Shop(quorate_cluster)
    tab = visit(quorate_cluster.url).open(page.format(shop.fail(count)))

    tab.get_by_role("button", name=button).first.click()
    assert offers(tab) == []
    take_picture(tab, f"step-keys-{count}")
    confirm(tab)

    assert shop.charges() == {1: count}


def test_selected_tasks_keep_their_keys(visit, quorate_cluster):
    shop = Shop(quorate_cluster)
    shop.fail()
    tab = visit(quorate_cluster.url).open("tasks?type=month")
    tab.locator(".tasks tbody").get_by_role("checkbox").check()

    tab.get_by_role("button", name="Resume 1").click()
    confirm(tab)

    assert shop.charges() == {1: 2}


def test_compensated_workflows_start_over_from_a_chosen_step_and_at_a_pace(visit, quorate_cluster):
    shop = test_resume.Shop(quorate_cluster)
    handles = shop.fail(["refund", "release"], ["refund", "release"], [])
    opened = visit(quorate_cluster.url)
    tab = opened.open("failures")
    dialog = tab.get_by_role("dialog")

    tab.get_by_role("button", name="Resume all").click()
    expect(dialog).to_contain_text("2 have compensated, and are left out")
    take_picture(tab, "resume-many")
    dialog.get_by_role("button", name="Start over with new keys").click()
    dialog.get_by_role("radio", name="pay#1").check()
    take_picture(tab, "resume-step")
    dialog.get_by_role("button", name="Continue").click()
    for text in (
        "Run again: pay#1, ship#1",
        "With new keys: pay#1, ship#1",
        "Stay: reserve#1",
        "Compensations: refund#1, release#1",
    ):
        expect(dialog).to_contain_text(text)
    dialog.get_by_label("Spread them over").fill("1,000")
    dialog.get_by_role("button", name="Start over 2 tasks").click()  # It stays open.
    dialog.get_by_label("Spread them over").fill("2h")
    take_picture(tab, "resume-from")
    dialog.get_by_role("button", name="Start over 2 tasks").click()

    expect(tab.locator("#notices")).to_contain_text("1 task so far")
    assert (shop.statuses(handles), opened.errors) == (["blocked", "failed", "failed"], [])


@pytest.mark.parametrize(("page", "button"), [("failures", "Resume all"), ("tasks/{}", "Resume")])
def test_a_workflow_goes_forward_past_a_failed_compensation(visit, quorate_cluster, page, button):
    shop = test_resume.Shop(quorate_cluster)
    shop.broken = {"ship", "refund"}
    handles = shop.fail(["refund"])
    tab = visit(quorate_cluster.url).open(page.format(handles[0].id))

    tab.get_by_role("button", name=button).first.click()
    expect(tab.get_by_role("dialog")).to_contain_text("Cause: ship has failed")
    assert offers(tab) == ["Go forward from ship#1…"]
    take_picture(tab, "resume-unfinished")
    tab.get_by_role("button", name="Go forward").click()
    expect(tab.get_by_role("dialog")).to_contain_text("MAY HAVE HAD ITS EFFECT")
    take_picture(tab, "resume-forward")
    confirm(tab)

    until(lambda: shop.statuses(handles) == ["completed"])
    assert len({key for name, key in shop.calls if name == "ship"}) == 1


def test_a_workflow_that_starts_over_can_keep_its_signals(visit, quorate_cluster):
    shop = test_resume.Shop(quorate_cluster)
    handles = shop.fail(["refund"])
    tab = visit(quorate_cluster.url).open(f"tasks/{handles[0].id}")

    tab.get_by_role("button", name="Resume").first.click()
    assert offers(tab) == ["Start over with new keys…"]
    tab.get_by_role("button", name="Start over").click()
    tab.get_by_role("radio", name="pay#1").check()
    tab.get_by_role("button", name="Continue").click()
    expect(tab.get_by_role("dialog")).to_contain_text("Discarded signals: signal:confirmed#1")
    tab.get_by_role("button", name="Keep the signals…").click()
    expect(tab.get_by_role("dialog")).to_contain_text("Reused signals")
    confirm(tab)

    until(lambda: shop.statuses(handles) == ["completed"])
