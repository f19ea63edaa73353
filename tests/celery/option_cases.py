"""A task for each option of Celery, with what must come of it. It knows nothing of Quorate's code.

A worker gets the tasks with `-I option_cases`. Each run adds its request to a file.
"""

import json
import os
import signal
from datetime import UTC, datetime
from pathlib import Path
from typing import NamedTuple

from celery import VERSION, Task, current_app, signature
from celery.exceptions import Ignore, Reject, SoftTimeLimitExceeded
from celery.worker.request import Request
from kombu import Exchange

FIELDS = (
    "args", "kwargs", "argsrepr", "kwargsrepr", "retries", "shadow", "timelimit", "ignore_result",
    "stamps", "group_index", "replaced_task_nesting", "parent_id", "own_header",
)  # fmt: skip
PAST = datetime(2020, 1, 1, tzinfo=UTC)


class SoldOut(Exception):
    pass


class Dashed(Exception):
    """Celery cannot pickle this or any of its bases."""

    def __init__(self, *, seat):
        super().__init__(seat)


def note(name, **seen):
    with Path(f"{name}.runs").open("a") as file:
        file.write(json.dumps(seen, default=str) + "\n")


def notes(directory, name):
    file = directory / f"{name}.runs"
    return list(map(json.loads, file.read_text().splitlines())) if file.exists() else []


def _hook(hook):
    return lambda task, *_, **__: note(f"{task.name}.hooks", hook=hook)


HOOKS = ("before_start", "on_success", "on_retry", "on_failure", "after_return")
Hooked = type("Hooked", (Task,), {name: _hook(name) for name in HOOKS})


class OwnRequest(Request):
    def on_accepted(self, *args, **options):
        note(f"{self.name}.hooks", hook="accepted")
        super().on_accepted(*args, **options)


def throw(error):
    raise error


ADD = signature("jobs.add", (1, 2), immutable=True)
ACTIONS = {
    "return": lambda _: "a result",
    "raise": lambda _: throw(KeyError("bug")),
    "sell": lambda _: throw(SoldOut("sold out")),
    "dash": lambda _: throw(Dashed(seat=7)),
    "ignore": lambda _: throw(Ignore()),
    "reject": lambda _: throw(Reject("no", requeue=False)),
    "hang": lambda _: signal.pause(),
    "die": lambda _: os.kill(os.getpid(), signal.SIGKILL),
    "retry": lambda task: task.retry(exc=SoldOut("still")),
    "replace": lambda task: task.replace(ADD.clone()),
    "spawn": lambda _: bool(ADD.delay()),
    "state": lambda task: task.AsyncResult(task.request.id).state,
    "update": lambda task: task.update_state(state="HALF", meta={"done": 1}) or throw(Ignore()),
    "event": lambda task: task.send_event("task-own", done=1) and None,
}


def act(task, *_, **__):
    request = task.request
    seen = {name: request.get(name) for name in FIELDS}
    seen |= {name: bool(request.get(name)) for name in ("eta", "expires", "group", "reply_to")}
    seen |= {"is_root": request.root_id == request.id, "parent_id": bool(request.parent_id)}
    seen |= {name: request.delivery_info[name] for name in ("exchange", "routing_key", "priority")}
    action = CASES[task.name].runs.split()[len(notes(Path(), task.name))]
    note(task.name, **seen)
    return ACTIONS[action](task)


class Case(NamedTuple):
    runs: str  # The action of each run.
    state: str  # In Celery.
    statuses: str  # Of the tasks in Quorate, in alphabetical order.
    declared: dict  # The options of `@app.task`.
    given: dict  # Those of `apply_async`.


CASES = {}
DONE, FAILED = ("return", "SUCCESS", "completed"), ("raise", "FAILURE", "failed")
TWICE, SOON = "completed completed", {"default_retry_delay": 0}
REJECTED = "FAILURE" if VERSION >= (5, 7) else "PENDING"  # Older versions store no result.


def declared(runs, state, statuses, given=None, **options):
    name = "-".join([str(len(CASES)), *options, *(given or ()), *runs.split()])[:80]
    CASES[name] = Case(runs, state, statuses, options, given or {})


def given(runs, state, statuses, **options):
    declared(runs, state, statuses, options)


declared(*DONE)
declared(*FAILED)
declared("ignore", "PENDING", "completed")
declared("update", "HALF", "completed")
declared("replace", "SUCCESS", TWICE)
declared("reject", REJECTED, "failed", acks_late=True)
declared("sell", "FAILURE", "completed", throws=(SoldOut,))
declared("sell", "FAILURE", "completed", throws=Exception, acks_late=True)
declared("dash", "FAILURE", "completed", throws=(Dashed,))
declared("retry retry", "FAILURE", TWICE, throws=(SoldOut,), max_retries=1, **SOON)
declared("hang", "FAILURE", "completed", throws=(SoftTimeLimitExceeded,), soft_time_limit=1)
declared(*FAILED, throws=(SoldOut,))
declared("die", "FAILURE", "failed", throws=(Exception,))
declared("hang", "FAILURE", "failed", throws=(Exception,), time_limit=1)
declared("reject", REJECTED, "failed", throws=(Exception,), acks_late=True)
declared("return", "PENDING", "completed", ignore_result=True)
declared("raise", "PENDING", "failed", ignore_result=True)
declared(*FAILED, ignore_result=True, store_errors_even_if_ignored=True)
declared("state", "SUCCESS", "completed", track_started=True)
declared("retry retry", "FAILURE", "completed failed", max_retries=1, base=Hooked, **SOON)
declared("raise return", "SUCCESS", TWICE, autoretry_for=[KeyError], retry_kwargs={"countdown": 0})
declared(*FAILED, autoretry_for=[Exception], dont_autoretry_for=[KeyError])
BACKOFF = {"retry_backoff": 600, "retry_backoff_max": 1, "retry_jitter": False}
declared("raise return", "SUCCESS", TWICE, autoretry_for=[KeyError], **BACKOFF)
declared(*FAILED, acks_late=True, acks_on_failure_or_timeout=False)
declared("die", "FAILURE", "failed", acks_late=True)
declared("die return", "SUCCESS", "completed", acks_late=True, reject_on_worker_lost=True)
declared("", "REVOKED", "cancelled completed", expires=PAST)
declared(*DONE, expires=3_600, rate_limit="100/s", resultrepr_maxsize=5)
declared(*DONE, serializer="pickle", compression="zlib", base=Hooked)
declared(*DONE, Request=OwnRequest, shadow_name=lambda *_: "alias")
declared("spawn", "SUCCESS", TWICE, trail=True)
declared("spawn", "SUCCESS", TWICE, trail=False)
declared("event", "SUCCESS", "completed", send_events=False)
given("return", "PENDING", "completed", ignore_result=True)
given(*DONE, args=[1, "é"], kwargs={"card": 7}, argsrepr="(hidden)", kwargsrepr="{hidden}")
given(*DONE, countdown=1, task_id="order 7", shadow="alias", headers={"own_header": [1]})
given(*DONE, eta=PAST, root_id="root", parent_id="parent", reply_to="", origin="elsewhere")
given(*DONE, retries=2, group_id="group", group_index=1, replaced_task_nesting=1)
given(*DONE, stamped_headers=["mark"], mark="a", time_limit=600, soft_time_limit=500)
given(*DONE, retry=False, retry_policy={}, timeout=60, confirm_timeout=60, delivery_mode=1)
given(*DONE, queue="eu", priority=3)
given(
    *DONE,
    exchange="regions",
    exchange_type="topic",
    routing_key="eu.de",
    declare=[Exchange("regions", "topic")],
)
given("", "REVOKED", "cancelled completed", countdown=2, expires=1)
given("return", "SUCCESS", TWICE, link=ADD)
given("return", "SUCCESS", TWICE, chain=[ADD])
declared("sell", "FAILURE", TWICE, {"link_error": signature("jobs.note")}, throws=(SoldOut,))
if VERSION >= (5, 7):
    declared(*FAILED, acks_late=True, acks_on_failure=False)
    LATE = {"acks_late": True, "time_limit": 1}
    declared("hang return", "SUCCESS", "completed", acks_on_timeout=False, **LATE)
    declared("die return", "SUCCESS", TWICE, retry_on_worker_lost=True, **SOON)


def declare(app):
    for name, case in CASES.items():
        app.task(act, name=name, bind=True, shared=False, lazy=False, **case.declared)


if "JOBS_SETTINGS" in os.environ:
    declare(current_app)
