"""The settings, as a project has them. The tests set where the database and the cluster are."""

import os

import django

SECRET_KEY = "not-secret"  # noqa: S105 - Nothing is signed with it.
INSTALLED_APPS = ["quorate.django", "shop"]
if django.VERSION < (6, 0):
    INSTALLED_APPS.append("django_tasks")
ROOT_URLCONF = "shop.urls"
DATABASES = {
    "default": {
        "ENGINE": "django.db.backends.sqlite3",
        "NAME": os.environ.get("SHOP_DATABASE", "shop.sqlite3"),
    }
}
DEFAULT_AUTO_FIELD = "django.db.models.BigAutoField"
USE_TZ = True
# Django makes it the time zone of the whole process.
TIME_ZONE = os.environ.get("SHOP_TIME_ZONE", "UTC")
TASKS = {
    "default": {
        "BACKEND": "quorate.django.QuorateBackend",
        "QUEUES": os.environ.get("SHOP_QUEUES", "default reports").split(),
        "OPTIONS": {"url": os.environ.get("SHOP_CLUSTER")},
    }
}
