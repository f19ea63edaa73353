"""The task for Celery, which manages Django's connections by itself."""

import os

import celery
from real_work.work import work

app = celery.Celery(broker=os.environ["REDIS_URL"], backend=os.environ["REDIS_URL"])
run = app.task(work, name="run")
