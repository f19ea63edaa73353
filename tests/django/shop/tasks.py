"""The shop's tasks."""

try:
    from django.tasks import task
except ImportError:  # Before Django 6.
    from django_tasks import task

from quorate import GiveUp
from shop.models import Order

# The items that `pack` got, in order. Tests can read this list, because their worker runs in the
# same process.
packed = []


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


@task(max_attempts=1)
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
