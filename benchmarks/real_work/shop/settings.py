"""The manual's settings, with the database settings of the workload."""

import os
from urllib.parse import urlsplit

import django

_SERVER = urlsplit(os.environ["DATABASE_URL"])
_OF_WORKLOAD = {
    "django": {"CONN_MAX_AGE": 600},
    "django_timeout": {"CONN_MAX_AGE": 600},
    "django_pool": {"OPTIONS": {"pool": True}},
    "django_default": {},
}

SECRET_KEY = "not-secret"  # noqa: S105 - Nothing is signed with it.
INSTALLED_APPS = ["real_work.shop"]
DEFAULT_AUTO_FIELD = "django.db.models.BigAutoField"
DATABASES = {
    "default": {
        "ENGINE": "django.db.backends.postgresql",
        "HOST": _SERVER.hostname,
        "PORT": _SERVER.port,
        "USER": _SERVER.username,
        "PASSWORD": _SERVER.password,
        "NAME": "postgres",
        **_OF_WORKLOAD[os.environ["WORKLOAD"]],
    }
}
if "QUORATE_URL" in os.environ:
    INSTALLED_APPS += ["quorate.django", *(["django_tasks"] if django.VERSION < (6, 0) else [])]
    TASKS = {"default": {"BACKEND": "quorate.django.QuorateBackend"}}
    if os.environ["WORKLOAD"] != "django_default":
        TASKS["default"]["OPTIONS"] = {"reuse_connections": True}
