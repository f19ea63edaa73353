"""The task for `manage.py quorate_worker`."""

import django
from real_work.work import work

if django.VERSION < (6, 0):
    from django_tasks import task
else:
    from django.tasks import task


@task
def run(item: str) -> int:
    return work(item)
