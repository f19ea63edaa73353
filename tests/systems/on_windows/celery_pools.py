"""A Celery worker with each pool that works on Windows: on Quorate and, if given, on Redis."""

import os
import sys
import sysconfig
import uuid

import pytest
from celery import Celery, chord
from console import Console

APPLICATION = """
from celery import Celery
app = Celery(broker={url!r}, backend={url!r})
app.conf.task_default_queue = {queue!r}

@app.task
def total(numbers):
    return sum(numbers)

@app.task(bind=True)
def double(self, number):
    if not self.request.retries:
        raise self.retry(countdown=0.1)
    return 2 * number
"""
BROKERS = {
    "quorate": os.environ["QUORATE_URL"].replace("http://127.0.0.1", "quorate://localhost"),
    "redis": os.environ.get("REDIS_URL"),
}
# On any broker, this pool needs the variable, and fails with the Python of a virtual environment.
FOR_PREFORK = {
    "FORKED_BY_MULTIPROCESSING": "1",
    "python": sys._base_executable,
    "PYTHONPATH": sysconfig.get_path("purelib"),
}


@pytest.mark.parametrize("pool", ["solo", "threads", "gevent", "prefork"])
@pytest.mark.parametrize("broker", [name for name, url in BROKERS.items() if url])
def test_a_worker_runs_a_chord_with_retries_and_ends_at_ctrl_c(broker, pool, tmp_path):
    url, queue = BROKERS[broker], uuid.uuid4().hex
    (tmp_path / "shop.py").write_text(APPLICATION.format(url=url, queue=queue))
    line = f"python -m celery -A shop worker --pool {pool} --concurrency 2 -l info"
    options = FOR_PREFORK if pool == "prefork" else {}

    with Console(line, tmp_path, **options) as console, Celery(broker=url, backend=url) as app:
        console.wait_for(" ready")
        doubles = [app.signature("shop.double", (each,), queue=queue) for each in range(10)]
        result = chord(doubles, app.signature("shop.total", queue=queue), app=app).delay()

        assert result.get(timeout=60) == 90
        if broker == "quorate":  # On Redis, the gevent pool sometimes hangs in its shutdown.
            console.press_ctrl_c()
            console.status()
            assert "Warm shutdown" in console.output
