"""Django's default settings, with SQLite and Quorate."""

from __future__ import annotations

import os

import django

_TASKS_APPS = ["django_tasks"] if django.VERSION < (6,) else []
INSTALLED_APPS = [*_TASKS_APPS, "quorate.django", "benchmarks.growth_parts.shop"]
DATABASES = {"default": {"ENGINE": "django.db.backends.sqlite3", "NAME": os.environ["DATABASE"]}}
TASKS = {"default": {"BACKEND": "quorate.django.QuorateBackend", "QUEUES": ["shop"]}}
