"""The ledger's settings. A test gives those of the database and of the backend as JSON."""

import json
import os
import sys

import django
import pymysql

pymysql.install_as_MySQLdb()
if os.environ["LEDGER_DRIVER"] == "psycopg2":
    sys.modules["psycopg"] = None  # Django would prefer it.

SECRET_KEY = "not-secret"  # noqa: S105 - Nothing is signed with it.
INSTALLED_APPS = ["django.contrib.contenttypes", "quorate.django", "ledger"]
if django.VERSION < (6, 0):
    INSTALLED_APPS.append("django_tasks")
DATABASES = {"default": json.loads(os.environ["LEDGER_DATABASE"])}
TASKS = {
    "default": {
        "BACKEND": "quorate.django.QuorateBackend",
        "OPTIONS": json.loads(os.environ["LEDGER_OPTIONS"]),
    }
}
