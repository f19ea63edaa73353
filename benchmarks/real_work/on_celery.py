"""The task for Celery, whose own support for Django manages the connections."""

import os

import celery
from real_work.work import WORKLOAD, work

URL = os.environ["REDIS_URL"]
TIMEOUT_SECONDS = 30  # As for Quorate, in `systems.py`.

app = celery.Celery(broker=URL, backend=URL if os.environ["STORES_RESULTS"] else None)
app.conf.task_acks_late = True
if WORKLOAD != "django_default":
    # Otherwise Celery closes the connection or the pool after each task, despite `CONN_MAX_AGE`.
    app.conf.CELERY_DB_REUSE_MAX = 1_000_000
run = app.task(
    work, name="run", time_limit=TIMEOUT_SECONDS if WORKLOAD == "django_timeout" else None
)
