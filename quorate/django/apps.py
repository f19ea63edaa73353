"""The Django app, which adds commands to `manage.py`, and the table of the outbox."""

from __future__ import annotations

from django.apps import AppConfig


class QuorateConfig(AppConfig):
    """The app `quorate.django`."""

    name = "quorate.django"
    label = "quorate"
