"""The table of the outbox."""

from __future__ import annotations

from django.db import models

from quorate.client.outbox.rows import ID_CHARACTERS, TABLE


class OutboxRow(models.Model):
    """A task, a signal or a message of a transaction, which the cluster has not stored yet."""

    id = models.CharField(max_length=ID_CHARACTERS, primary_key=True)  # The task's id too.
    backend = models.CharField(max_length=255)  # The alias in `TASKS`, or `ALIAS:signals`.
    submission = models.TextField()
    trace = models.TextField(null=True)
    refusal = models.TextField(null=True)  # Why the cluster has refused the task, if it has.
    last_error = models.TextField(null=True)  # Why the row had to wait, if it had to.

    class Meta:
        db_table = TABLE
        default_permissions = ()

    def __str__(self) -> str:
        return f"{self.id}: {self.refusal or 'waits'}"
