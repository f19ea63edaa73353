"""A Django project in one file: its settings, and its Celery application."""

import os

from celery import Celery, shared_task

SECRET_KEY = "not-secret"  # noqa: S105 - Nothing is signed with it.
DATABASES = {"default": {"ENGINE": "django.db.backends.sqlite3", "NAME": "db.sqlite3"}}
CELERY_BROKER_URL = CELERY_RESULT_BACKEND = os.environ["JOBS_URL"]

os.environ["DJANGO_SETTINGS_MODULE"] = "django_project"
app = Celery("project")
app.config_from_object("django.conf:settings", namespace="CELERY")


@shared_task(name="jobs.query")
def query():
    from django.db import connection, transaction  # noqa: PLC0415 - It needs the settings.

    with transaction.atomic(), connection.cursor() as cursor:
        committed.delay_on_commit()
        return cursor.execute("select 6 * 7").fetchone()[0]


@shared_task
def committed():
    return "committed"
