"""The agency's settings. The tests say where the database and the cluster are."""

import os

import django

SECRET_KEY = "not-secret"  # noqa: S105 - Nothing is signed with it.
INSTALLED_APPS = ["quorate.django", "agency"]
if django.VERSION < (6, 0):
    INSTALLED_APPS.append("django_tasks")
DATABASES = {
    "default": {
        "ENGINE": "django.db.backends.postgresql",
        "HOST": "127.0.0.1",
        "PORT": os.environ["AGENCY_DATABASE_PORT"],
        "USER": "test",
        "NAME": "postgres",
        "OPTIONS": {"application_name": "agency"},
    }
}
DEFAULT_AUTO_FIELD = "django.db.models.BigAutoField"
FORCE_SCRIPT_NAME = "/agency/"
TASKS = {
    "default": {
        "BACKEND": "quorate.django.QuorateBackend",
        "QUEUES": [],
        "OPTIONS": {"url": os.environ["AGENCY_CLUSTER"]},
    }
}
