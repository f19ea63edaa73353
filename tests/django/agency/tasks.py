"""Mainly one workflow, as each kind of task. It breaks a connection, then looks at its state."""

try:
    from django.tasks import task
except ImportError:  # Before Django 6.
    from django_tasks import task

import asyncio
from contextlib import suppress

from asgiref.local import Local
from asgiref.sync import sync_to_async
from django import urls
from django.db import connection
from django.db.backends.signals import connection_created
from django.dispatch import receiver
from django.utils import timezone, translation
from django_multitenant.utils import set_current_tenant

from agency.models import Customer
from quorate import Context, StepFailed, middleware
from quorate.django import current_context, options

own = Local()
opened = []
has_begun, may_clean_up, has_cleaned_up = (asyncio.Event() for _ in range(3))


@receiver(connection_created)
def keep(connection, **_):
    """The garbage collector must not close what Quorate has left open."""
    opened.append(connection.connection)


@middleware
def enter_tenant(context: Context):
    set_current_tenant(Customer(name=context.tenant))
    yield


def enter(language, zone):
    translation.activate(language)
    timezone.activate(zone)
    urls.set_urlconf(f"urls_{language}")
    own.value = language


def state():
    return {
        "language": translation.get_language(),
        "zone": timezone.get_current_timezone_name(),
        "urlconf": urls.get_urlconf(),
        "prefix": urls.get_script_prefix(),
        "own": getattr(own, "value", None),
    }


def look():
    return state() | {"customers": [each.name for each in Customer.objects.all()]}


async def look_async():
    return state() | {"customers": [each.name async for each in Customer.objects.all()]}


def disconnect():
    with connection.cursor() as cursor:
        cursor.execute("SELECT pg_terminate_backend(pg_backend_pid())")


async def disconnect_async():
    await sync_to_async(disconnect)()


FUNCTIONS = {
    "plain": (disconnect, look),
    "async": (disconnect_async, look_async),
    "awaitable": (lambda: disconnect_async(), lambda: look_async()),  # noqa: PLW0108
}


def steps(function, company):
    context = current_context()
    step = context.step("step", function).using(max_attempts=1)
    if company == "beside":
        return context.all([step, context.step("other", dict)])
    return step.using(timeout=60) if company == "timed" else step


def workflow(step, company, language, zone):
    breaking, looking = FUNCTIONS[step]
    enter(language, zone)
    with suppress(StepFailed):
        steps(breaking, company).result()
    return [steps(looking, company).result(), look()]


@task
def plain(**arguments):
    return workflow(**arguments)


@options(process=True)
@task
def in_process(**arguments):
    return workflow(**arguments)


@task
async def on_loop(step, company, language, zone):
    breaking, looking = FUNCTIONS[step]
    enter(language, zone)
    with suppress(StepFailed):
        await steps(breaking, company)
    return [await steps(looking, company), await look_async()]


async def lose():
    has_begun.set()
    try:
        await asyncio.Event().wait()
    finally:
        await may_clean_up.wait()
        await look_async()
        has_cleaned_up.set()


@task
async def leave_a_loser():
    context = current_context()
    await context.first(context.step("lose", lose), context.step("win", has_begun.wait))


@task
async def let_the_loser_end():
    may_clean_up.set()
    await has_cleaned_up.wait()
