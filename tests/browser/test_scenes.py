"""Each set-up of the tests in a browser gives the state that those tests expect to see.

So a changed rule that breaks a set-up fails in the gate, which runs few tests in a browser.
"""

from collections import Counter

import pytest

from tests.browser import scenes, troubles
from tests.browser.teams import Teams
from tests.waiting import until

pytestmark = pytest.mark.slow


def statuses(client):
    return Counter(task["status"] for task in client.tasks())


def test_each_trouble_is_counted_until_it_ends(quorate_cluster, client):
    with troubles.causing(troubles.QUICK, quorate_cluster, client) as problems:
        assert len(client.problems()["problems"]) == len(problems)


def test_the_teams_get_the_same_tasks_again(client):
    teams, found = Teams(client), []
    for _ in range(2):
        teams.fill()
        found.append(statuses(client))

    assert found == [{"failed": 9, "blocked": 2, "scheduled": 2}] * 2


def test_a_resume_makes_the_refund_that_the_bank_owes(quorate_cluster, client):
    bank = scenes.Bank(quorate_cluster)
    order = bank.owe_a_refund(client)
    before = order.status()

    order.resume()

    assert bank.settle() == {"reserve": 1, "charge": 1, "refund": 1}
    assert (before, order.status()) == ("failed", "cancelled")


def test_an_incident_is_one_problem(quorate_cluster, client):
    scenes.Incident(quorate_cluster, client)

    until(lambda: statuses(client) == {"failed": 7, "retrying": 5, "blocked": 1})

    assert [each["kind"] for each in client.problems()["problems"]] == ["failing_tasks"]


def test_the_order_with_all_steps_waits_for_its_signal(quorate_cluster, client):
    order = client.task(scenes.order_with_all_steps(quorate_cluster, client))

    assert "the signal 'ok?/'" in order["waiting_detail"]
    assert (statuses(client)["blocked"], statuses(client)["failed"]) == (2, 1)


def test_the_saga_has_a_compensation_and_a_warning(quorate_cluster, client):
    saga = scenes.compensated_saga(quorate_cluster, client).ended(timeout=60)

    assert (saga["status"], client.steps(saga["id"])[-1]["name"]) == ("failed", "release#1")
    assert "other inputs" in saga["warnings"][0]


def test_a_resume_leaves_the_compensated_child_failed(quorate_cluster, client):
    scenes.parent_of_a_compensated_child(quorate_cluster, client)

    assert statuses(client) == {"failed": 2}


def test_eight_workflows_wait_and_a_signal_ends_a_review(quorate_cluster, client):
    review, *_ = scenes.waiting_workflows(quorate_cluster, client)
    before = statuses(client)

    review.signal("approval", data=True)

    assert (before, review.result(timeout=60)) == ({"blocked": 8, "pending": 60}, True)
