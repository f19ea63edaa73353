"""The shop's tasks."""

try:
    from django.tasks import task
except ImportError:  # Before Django 6.
    from django_tasks import task

import asyncio
import contextvars
import os
import threading
from types import SimpleNamespace

from django.core.cache import cache, caches
from django.db import connections
from django.http import QueryDict

from quorate import Context, Encrypted, GiveUp, Limit, Retry, middleware
from quorate.django import current_context, options, schedule
from shop.models import Order

# The items that `pack` got, in order. Tests can read this list, because their worker runs in the
# same process.
packed = []
may_return = threading.Event()
waits = threading.Event()


class OutOfStock(Exception):
    """The item is not there."""


@task
def confirm(order_id, *, note=""):
    """Confirm an order, and return its item and the note."""
    order = Order.objects.get(pk=order_id)
    order.is_confirmed = True
    order.save()
    return {"confirmed": order.item, "note": note}


@task(queue_name="reports")
async def count_orders():
    """Count the orders, on the worker's event loop."""
    return await Order.objects.acount()


@task
def pack(item):
    """Record the packed item."""
    packed.append(item)


@task
def restock(item):
    """Fail and prevent further attempts."""
    raise GiveUp(item)


async def _order(item):
    raise OutOfStock(item)


@task
async def reorder(item):
    """Fail in an async task."""
    await _order(item)


@task(takes_context=True)
def deliver(context, item):
    """Fail at the first attempt. The second one returns values from its context."""
    if context.attempt == 1:
        raise OutOfStock(item)
    result = context.task_result
    return [context.attempt, result.id, [error.exception_class_path for error in result.errors]]


@task
def when():
    """Return a value of a type that JSON does not have."""
    return {1, 2}


@task
def weigh():
    """Return a number that JSON does not have."""
    return float("nan")


@task
def fill_in():
    """Return a form that has two values for one key."""
    return QueryDict("item=tea&item=milk")


@task
def snooze():
    """Ask for another run, which uses no attempt."""
    raise Retry(after=3_600, counts=False)


@task
def linger():
    """Return only when the test says so."""
    may_return.wait(60)


@task
async def wait_for_ever():
    """Wait until the worker cancels the task."""
    waits.set()
    await asyncio.Event().wait()


@task
def look_up(key):
    """Read one key of the cache many times, and return the different answers."""
    return sorted({str(cache.get(key)) for _ in range(50)})


@task
async def look_up_async(key):
    """`look_up` as an async task."""
    return sorted({str(await cache.aget(key)) for _ in range(50)})


printers = Limit("printers", concurrency=2)
_type = contextvars.ContextVar("type", default=None)


@middleware
def remember_type(context: Context):
    """Show that the worker has found the project's middleware."""
    _type.set(context.type)
    yield


@schedule("0 3 * * *", timezone="UTC", arguments={"title": "nightly"})
@options(process=True, limits=[printers], timeout=600)
@task
def print_orders(title):
    """Return the number of orders, and where this task ran."""
    return {
        "title": title,
        "orders": Order.objects.count(),
        "pid": os.getpid(),
        "type": _type.get(),
    }


def reserve(item):
    if item == "gold":
        raise OutOfStock(item)
    return Order.objects.create(item=item).pk


@task
def repeat(value):
    return value


@task
def fulfil(item):
    context = current_context()
    order_id = context.step("reserve", reserve, item).result()
    return [order_id, context.signal("approved").result()]


@task
async def fulfil_async(item):
    context = current_context()
    return [await context.step("reserve", reserve, item), await context.signal("approved")]


@task
def pack_later(item):
    current_context().step("pack", pack.enqueue, item).result()


@task
def remind(days):
    context = current_context()
    context.sleep("wait", days * 86_400).result()
    return context.step("count", Order.objects.count).result()


@task
def settle(days):
    context = current_context()
    with context.shielded():
        context.sleep("returns", days * 86_400).result()
        return context.step("count", Order.objects.count).result()


@options(process=True)
@task
def repeat_all(values):
    context = current_context()
    return context.all(context.step("repeat", repeat, value=each) for each in values).result()


@task
async def count_connections():
    """How many connections the task and two steps have to the cache, and how many stay open."""
    context, to = current_context(), SimpleNamespace(cache={caches["default"]}, database=[])

    def connect():
        Order.objects.count()
        to.cache.add(caches["default"])
        to.database.append(connections["default"])

    await context.all(context.step("connect", connect) for _ in range(2))
    return [len(to.cache), sum(each.connection is not None for each in to.database)]


@options(output=Encrypted[str])
@task
def verify(shop: str, iban: Encrypted[str]) -> Encrypted[list[str]]:
    if shop == "closed":
        raise GiveUp(f"cannot verify {iban}")
    current_context().emit(iban)
    return [shop, iban]


@task
def wrap(text):
    return [text]


@task
def hand_over(iban: Encrypted[str]):
    return current_context().step("wrap", wrap, iban).result()


@task
def remind_each(enqueues):
    context = current_context()
    for order in Order.objects.order_by("pk"):
        context.step("remind", lambda order=order: order.pk).result()
    if enqueues:
        repeat.enqueue(1)
    context.signal("go").result()


@task
def call_between_steps():
    repeat.call(1)
    current_context().sleep("rest", 60).result()
