"""A task that uses the database, and a caller that enqueues many in one transaction."""

from __future__ import annotations

import django
from django.db import connection, transaction

if django.VERSION < (6,):
    from django_tasks import task
else:
    from django.tasks import task


@task(queue_name="shop")
def confirm(order_id: int) -> None:
    with connection.cursor() as cursor:
        cursor.execute("SELECT %s", [order_id])


@transaction.atomic
def confirm_all(count: int) -> None:
    for order_id in range(count):
        confirm.enqueue(order_id)
