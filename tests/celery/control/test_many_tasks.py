"""Calls on many tasks, whose requests Quorate gathers."""

from collections import Counter

import pytest
from celery import group, uuid
from celery.result import ResultSet

from tests.celery.conftest import WAIT, kill
from tests.waiting import until

pytestmark = pytest.mark.long


def test_a_set_of_results_is_counted_and_forgotten(on_both):
    def scenario(site):
        app, task_ids, seen = site.app, [uuid() for _ in range(600)], []

        def unread():
            first, second, *others = map(app.AsyncResult, task_ids)
            return ResultSet([ResultSet([first, second]), *others, app.AsyncResult(task_ids[-1])])

        def look():
            questions = ("completed_count", "ready", "waiting", "successful", "failed")
            seen.append([getattr(unread(), each)() for each in questions])

        for task_id in task_ids[:-1]:
            app.backend.mark_as_done(task_id, 1)
        look()
        app.backend.mark_as_failure(task_ids[-1], ValueError())
        look()
        unread().forget()
        look()
        return seen

    assert on_both(scenario) == [
        [598, False, True, False, False],
        [598, True, False, False, True],
        [0, False, True, False, False],
    ]


def test_a_worker_stores_the_same_states_for_many_revoked_ids(on_both):
    def scenario(site):
        site.worker("prefork", "--without-mingle")
        done = site.job("add", 1, 1).delay()
        done.get(WAIT)
        task_ids = [done.id, *(uuid() for _ in range(250))]
        assert site.app.control.revoke(task_ids, reply=True, limit=1, timeout=WAIT)
        return Counter(site.app.backend.get_state(each) for each in task_ids)

    assert on_both(scenario)["SUCCESS"] == 1


def test_many_revocations_take_one_key_and_hold_for_later_workers(make_site):
    site = make_site()
    revoked = site.client.bucket(f"{site.prefix}.celery.revoked")
    waiting = group(site.job("note", "revoked") for _ in range(20)).delay()
    elsewhere = site.job("note", "revoked", queue="later").delay()
    distant = site.job("note", "revoked", countdown=40 * 86_400).delay()
    task_ids = {each.id for each in (*waiting, elsewhere, distant)} | set(map(str, range(200)))

    site.app.control.revoke(list(task_ids))
    assert revoked.count() == 1
    worker = site.worker()
    until(lambda: waiting.ready() and distant.ready())
    until(lambda: {each.key for each in revoked.entries()} == task_ids)
    kill(worker)
    site.worker("prefork", "-Q", "later")
    until(elsewhere.ready)

    assert {each.state for each in (*waiting, elsewhere, distant)} == {"REVOKED"}
    assert site.runs("revoked") == 0
