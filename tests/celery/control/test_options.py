"""Each option of a task, and each method of a result, means on Quorate what it means on Redis.

The names come from Celery's classes. So a new one fails a test, until it has a case here.
"""

import inspect
import re
import urllib.request
from contextlib import ExitStack, suppress
from datetime import datetime
from types import GeneratorType

import pytest
from celery import Celery, Task, exceptions, group
from celery.app import autoretry
from celery.result import AsyncResult, GroupResult

from quorate.protocol.wire.ids import new_id
from quorate.testing.cluster import MemoryCluster
from tests.celery import option_cases
from tests.celery.conftest import WAIT, Site
from tests.celery.control.conftest import redis_in, unsubscribe
from tests.celery.option_cases import CASES, HOOKS, notes
from tests.waiting import until

pytestmark = pytest.mark.long

WITHOUT_CASE = {
    "the cases use them": "name bind run request apply_async delay retry replace on_replace"
    " update_state send_event AsyncResult backend app add_trail signature_from_request"
    " subtask_from_request callbacks errbacks start_strategy",
    "other tests of this folder have them": "Strategy chord add_to_chord chunks map starmap",
    "they reach neither broker nor backend": "typing abstract annotate add_around apply s si"
    " signature subtask store_eager_result from_config on_bound push_request pop_request"
    " request_stack MaxRetriesExceededError OperationalError pydantic pydantic_strict"
    " pydantic_context pydantic_dump_kwargs result_cls add_to_parent now timezone",
    "Celery passes them itself": "self fun options message producer publisher connection router"
    " route_name task_type event_dispatcher create_sent_event",
}
# How to call the methods of results that need arguments. All others are called without.
CALLS = {
    **{
        name: lambda method: method(timeout=method.__self__.seconds)
        for name in ("get", "wait", "join", "join_native", "iter_native", "collect")
    },
    "get_leaf": lambda method: method.__self__.ready() and method(),  # It has no timeout.
    "then": lambda method: (method(lambda _: None), awaited(method))[0].ready,
    "throw": lambda method: method(KeyError("thrown")),
    "revoke_by_stamped_headers": lambda method: method({"mark": "none"}),
    "add": lambda method: awaited(method)(method.__self__.app.AsyncResult("added")),
    "update": lambda method: method([method.__self__.app.AsyncResult("added")]),
    "remove": lambda method: method(method.__self__[0]),
    "discard": lambda method: method(method.__self__[0]),
}


def awaited(method):
    """On Redis, a wait for any result also fulfils the promises of others. The manual says so."""
    with suppress(exceptions.TimeoutError):
        method.__self__.get(timeout=method.__self__.seconds, propagate=False)
    return method


def public(kind):
    return [name for name in dir(kind) if not name.startswith("_")]


@pytest.fixture(scope="module")
def sites(tmp_path_factory):
    """Redis, and then a cluster of its own, whose counters no other test changes."""
    settings = {
        "accept_content": ["json", "pickle"],
        "result_extended": True,
        "worker_lost_wait": 1,
    }
    with ExitStack() as stack:
        cluster, sites = stack.enter_context(MemoryCluster()), []
        for url in (stack.enter_context(redis_in(tmp_path_factory.mktemp("redis"))), None):
            site = Site([cluster.url], tmp_path_factory.mktemp("site"), url=url, **settings)
            sites.append(stack.enter_context(site))
            site.metrics = f"{cluster.url}/metrics"
            if url:
                site.callback(unsubscribe, site.app.backend.result_consumer)
            option_cases.declare(site.app)
            site.worker("prefork", "--without-mingle", "-c", "1", "-I", "option_cases")
        yield sites


def settle(site):
    """The worker has one process. So it has finished all earlier tasks, and their successors."""
    for _ in range(2):
        site.job("total", []).delay().get(WAIT)


def dead_letters(site):
    with urllib.request.urlopen(site.metrics) as answer:  # noqa: S310 - The test's own node.
        return float(re.search(rb"\nquorate_dead_letters_total (.+)", answer.read())[1])


def shown(value):
    """A value without the ids, times and addresses that differ between any two runs."""
    if isinstance(value, GeneratorType | list | tuple):
        return sorted(map(str, map(shown, value)))
    if isinstance(value, dict):
        return {name: shown(each) for name, each in value.items() if name != "date_done"}
    text = "a time" if isinstance(value, datetime) else repr(value)
    return re.sub(r"[0-9a-f-]{36}|0x\w+|@\w{8}|Job: \d+", "", text)


@pytest.mark.slow
def test_each_option_has_a_case():
    with Celery(set_as_current=False, fixups=set()) as app:
        functions = (app.send_task, app._task_from_fun, Task.apply_async)
        functions += (app.amqp.as_task_v2, app.amqp.send_task_message)
    names = {name for each in functions for name in inspect.signature(each).parameters}
    names |= {*public(Task), *dict(Task.from_config)}
    names |= set(re.findall(r"options.get\(\s*'(\w+)'", inspect.getsource(autoretry)))

    used = {name for case in CASES.values() for name in case.declared | case.given}
    assert names - {*used, *HOOKS, *" ".join(WITHOUT_CASE.values()).split()} == set()


def outcome(site, name):
    case = CASES[name]
    result = site.app.tasks[name].apply_async(**case.given)
    until(lambda: len(notes(site.directory, name)) == len(case.runs.split()))
    until(lambda: site.app.AsyncResult(result.id).state == case.state)
    settle(site)
    stored = site.app.backend.get_task_meta(result.id, cache=False)
    stored["traceback"] = bool(stored.get("traceback"))
    return shown(stored), notes(site.directory, name), notes(site.directory, f"{name}.hooks")


@pytest.mark.parametrize("name", CASES)
def test_an_option_has_the_same_effect(sites, name):
    redis, ours = sites
    case, dead_before = CASES[name], dead_letters(ours)
    before = {each["id"] for each in ours.client.tasks()}

    assert outcome(ours, name) == outcome(redis, name)

    until(
        lambda: not any(map(list, (ours.client.tasks(status=e) for e in ("pending", "processing"))))
    )
    tasks = [e for e in ours.client.tasks() if e["id"] not in before and e["type"] != "jobs.total"]
    assert sorted(each["status"] for each in tasks) == case.statuses.split()
    assert dead_letters(ours) - dead_before == case.statuses.count("failed")
    if "ignore_result" in case.declared | case.given:
        assert [each["result"] for each in tasks] == [None]


def submitted(site, kind, state):
    jobs = {
        "SUCCESS": site.job("add", 1, 2),
        "FAILURE": site.job("add", 1, "two"),
        "PENDING": site.job("add", 1, 2, queue=f"unserved-{new_id()}"),
    }
    if kind is GroupResult:
        result = group(site.job("add", 0, 0), jobs[state]).delay()
        result.save()
    else:
        result = (site.job("add", 0, 0) | jobs[state].set(immutable=True)).delay()
    result.seconds = 0.1 if state == "PENDING" else WAIT  # How long a call may wait for it.
    settle(site)
    return result


def effect(site, kind, state, name):
    """What a member returns or raises, and what another process finds afterwards."""
    result = submitted(site, kind, state)
    ids = [each.id for each in (result.results if kind is GroupResult else (result.parent, result))]
    try:
        value = getattr(result, name)
        if name == "restore":
            value = value(result.id, app=site.app)
        elif inspect.ismethod(value):
            value = CALLS.get(name, lambda method: method())(value)
        seen = shown(value)
    except Exception as error:  # noqa: BLE001 - It is compared.
        seen = type(error)
    if name == "revoke":
        site.app.control.ping(limit=1, timeout=WAIT)  # The worker has had the message before.
    settle(site)
    backend = site.app.backend
    states = [backend.get_task_meta(each, cache=False)["status"] for each in ids]
    return seen, states, bool(backend.restore_group(result.id, cache=False))


@pytest.mark.parametrize("state", ["SUCCESS", "FAILURE", "PENDING"])
@pytest.mark.parametrize("kind", [AsyncResult, GroupResult])
def test_each_member_of_a_result_does_the_same(sites, kind, state):
    names = set(public(kind)) - {"backend"}

    redis, ours = ({name: effect(site, kind, state, name) for name in names} for site in sites)

    assert {name: (ours[name], redis[name]) for name in names if ours[name] != redis[name]} == {}


@pytest.mark.slow
@pytest.mark.parametrize("kind", [AsyncResult, GroupResult])
def test_each_method_of_a_result_gets_its_arguments(kind):
    for name in set(public(kind)) - CALLS.keys():
        if inspect.isfunction(method := getattr(kind, name)):
            assert inspect.signature(method).bind(None), name


def test_the_canvas_methods_of_a_task_give_the_same_results(sites):
    def elsewhere(*_):
        """The worker has the real function."""

    def results(site):
        add = site.app.task(elsewhere, name="jobs.add", shared=False)
        total = site.app.task(elsewhere, name="jobs.total", shared=False)
        pairs = [(number, number) for number in range(3)]
        grown = group([site.job("grow_the_chord"), add.s(1, 1)]) | total.s()
        canvases = (add.chunks(pairs, 2), add.starmap(pairs), total.map(pairs), grown)
        return [each.apply_async().get(WAIT) for each in canvases]

    assert list(map(results, sites)) == [[[[0, 2], [4]], [0, 2, 4], [0, 2, 4], 33]] * 2
