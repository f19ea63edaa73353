"""Pairs of handlers: one that a fault breaks, and one that is right. Each has the same assertion.

A comment marks the line that the report of a broken handler must show.
"""

from asyncio import CancelledError
from contextlib import suppress
from uuid import uuid4

from quorate import BlockingClient, Context, StepFailed, WriteConflict, task
from tests.testing.crashes.world import count, do, record, transaction, undo

client = BlockingClient()


@task
def charge_without_key():
    do("charge")  # Shown for charge_without_key.
    do("receipt", "13")


@task
def charge_with_key(context: Context):
    do("charge", context.task_id)
    do("receipt", "13")


@task
async def new_key_in_handler(context: Context):
    key = uuid4().hex
    await context.step("charge", lambda: do("charge", key))  # Shown for new_key_in_handler.


@task
async def new_key_in_step(context: Context):
    key = await context.step("key", lambda: uuid4().hex)
    await context.step("charge", lambda: do("charge", key))


@task
def mark_then_send():
    if not count("sent"):
        do("sent")  # Shown for mark_then_send.
        do("mail")


@task
def send_then_mark(context: Context):
    if not count("sent"):
        do("mail", context.task_id)
        do("sent")


@task
def two_transactions():
    if count("noted"):
        return
    with transaction() as database:
        record(database, "credit")  # Shown for two_transactions.
    with transaction() as database:
        record(database, "noted")


@task
def one_transaction():
    if count("noted"):
        return
    with transaction() as database:
        record(database, "credit")
        record(database, "noted")


@task
def follow_up(context: Context):
    do("mail", context.task_id)


@task
def submit_without_key():
    follow_up.submit()  # Shown for submit_without_key.


@task
def submit_with_key(context: Context):
    follow_up.using(idempotency_key=context.task_id).submit()


@task
def mail_between_steps(context: Context):
    context.step("pack", do, "parcel", "13").result()
    do("mail")  # Shown for mail_between_steps.
    context.step("ship", do, "shipment", "13").result()


@task
def mail_in_step(context: Context):
    context.step("pack", do, "parcel", "13").result()
    context.step("mail", lambda: do("mail", context.step_key)).result()
    context.step("ship", do, "shipment", "13").result()


@task
def skip_if_locked():
    locks = client.bucket("locks")
    with suppress(WriteConflict):
        lock = locks.put("export", "mine", if_version=0, ttl=60)  # Shown for skip_if_locked.
        try:
            do("export", "today")
        finally:
            locks.delete("export", if_version=lock.version)


@task
def wait_for_lock():
    with client.lock("export"):
        do("export", "today")


@task
async def ship_outside_try(context: Context):
    try:
        await context.step("charge", do, "charge", "13")  # Shown for ship_outside_try.
    except (StepFailed, CancelledError):
        await context.step("refund", undo, "charge")
        raise
    await context.step("ship", do, "shipment", "13")


@task
async def all_steps_inside(context: Context):
    try:
        await context.step("charge", do, "charge", "13")
        await context.step("ship", do, "shipment", "13")
    except (StepFailed, CancelledError):
        await context.step("recall", undo, "shipment")
        await context.step("refund", undo, "charge")
        raise


@task
async def refund_if_returned(context: Context):
    is_charged = False
    try:
        await context.step("charge", do, "charge", "13")  # Shown for refund_if_returned.
        is_charged = True
        await context.step("ship", do, "shipment", "13")
    except (StepFailed, CancelledError):
        await context.step("recall", undo, "shipment")
        if is_charged:
            await context.step("refund", undo, "charge")
        raise


@task
def refund_always(context: Context):
    try:
        context.step("charge", do, "charge", "13").result()
        context.step("ship", do, "shipment", "13").result()
    except (StepFailed, CancelledError):
        context.step("recall", undo, "shipment").result()
        context.step("refund", undo, "charge").result()
        raise


# With the kind of effect that must happen exactly once.
PAIRS = [
    (charge_without_key, charge_with_key, "charge"),
    (new_key_in_handler, new_key_in_step, "charge"),
    (mark_then_send, send_then_mark, "mail"),
    (two_transactions, one_transaction, "credit"),
    (submit_without_key, submit_with_key, "mail"),
    (mail_between_steps, mail_in_step, "mail"),
    (skip_if_locked, wait_for_lock, "export"),
]
# An order must be paid if and only if it is shipped.
SAGAS = [(ship_outside_try, all_steps_inside), (refund_if_returned, refund_always)]
