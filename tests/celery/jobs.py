"""A Celery application that knows nothing of Quorate. Its workers run in a test's directory."""

import ctypes
import json
import os
import signal
import time
from pathlib import Path

from celery import Celery, signals
from celery.exceptions import Reject
from celery.worker.control import control_command
from kombu import Exchange, Queue
from kombu.common import Broadcast

app = Celery("jobs")
app.conf.update(json.loads(os.environ["JOBS_SETTINGS"]))
app.conf.task_queues = [
    Queue("celery"),
    Queue("eu", Exchange("regions", "topic"), "eu.#"),
    Broadcast("everybody"),
]


def is_first(name):
    """Count a run in the file *name*."""
    with Path(name).open("a") as file:
        file.write(".")
        return file.tell() == 1


@signals.worker_ready.connect
def announce(sender, **_):
    is_first(sender.hostname)


@signals.before_task_publish.connect
def die_before_the_body(sender, **_):
    if sender == "jobs.deadly_total" and is_first("died"):
        os.killpg(0, signal.SIGKILL)


@app.task
def add(a, b):
    return a + b


@app.task
def total(numbers):
    return sum(numbers)


@app.task
def deadly_total(numbers):
    return sum(numbers)


@app.task
def note(name):
    is_first(name)
    return time.time()


@app.task(bind=True)
def hold(self, name):
    """Run until the file NAME.go exists."""
    self.update_state(state="HOLDING")
    is_first(name)
    while not Path(f"{name}.go").exists():
        time.sleep(0.02)
    return name


@app.task
def hold_the_gil(seconds):
    is_first("gil")
    ctypes.PyDLL(None).sleep(seconds)


@app.task(bind=True)
def retry_once(self):
    if not self.request.retries:
        raise self.retry(countdown=0.05)
    return "second"


@app.task(autoretry_for=[ValueError], max_retries=2, default_retry_delay=0)
def fail_three_times():
    raise ValueError


@app.task(bind=True, acks_late=True)
def requeue_once(self):
    if not self.request.delivery_info["redelivered"]:
        raise Reject(requeue=True)
    return "second"


@app.task(rate_limit="1/h")
def rare():
    return "ran"


@control_command()
def drop_limited(state):
    state.consumer.task_buckets["jobs.rare"].clear_pending()


@control_command()
def prefetch_more(state, count):
    state.consumer.qos.increment_eventually(count)


@app.task(name="jobs." + "é" * 300)
def long_name():
    return "ran"


@app.task(resultrepr_maxsize=5_000_000)
def verbose():
    return "x" * 2_000_000


@app.task
def hold_with(name, _ballast):
    is_first(name)
    while not Path(f"{name}.go").exists():
        time.sleep(0.02)


@app.task(bind=True, retry_on_worker_lost=True, max_retries=1, default_retry_delay=0)
def die(self, times):
    if self.request.retries < times:
        os.kill(os.getpid(), signal.SIGKILL)
    return "survived"


@app.task(on_success=lambda *_: os.kill(os.getpid(), signal.SIGKILL))
def die_after_success():
    return 7


@app.task(bind=True)
def grow_the_chord(self):
    self.add_to_chord(add.s(10, 20))
    return 1


@app.task
def refused_request():
    from aiohttp import ClientResponseError, RequestInfo  # noqa: PLC0415 - It is slow.
    from multidict import CIMultiDict, CIMultiDictProxy  # noqa: PLC0415

    headers = CIMultiDictProxy(CIMultiDict({"X-Api-Key": "made-up-key"}))
    raise ClientResponseError(RequestInfo("/", "GET", headers, "/"), (), status=401)
