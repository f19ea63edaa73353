"""Each kind of task looks at its session, and then does what its argument names."""

try:
    from django.tasks import task
except ImportError:  # Before Django 6.
    from django_tasks import task

import asyncio
import multiprocessing
import secrets
import threading
from concurrent.futures import ThreadPoolExecutor
from contextlib import suppress
from functools import cache

from asgiref.sync import sync_to_async
from django.db import connection, transaction
from django.db.backends.signals import connection_created
from django.dispatch import receiver
from django_multitenant.utils import get_current_tenant, set_current_tenant

from quorate import StepFailed
from quorate.django import current_context, options

own = threading.local()
sessions = {}  # It also keeps the garbage collector from closing what Quorate has left open.
barrier = cache(threading.Barrier)
lock = threading.Lock()
unfinished = []


@receiver(connection_created)
def name_session(connection, **_):
    sessions.setdefault(connection.connection, secrets.token_hex())
    if connection.vendor == "postgresql":  # As a project does that sets its sessions up.
        with connection.connection.cursor() as cursor:
            cursor.execute("SET ledger.is_set_up = 'yes'")


def sql(statement):
    with connection.cursor() as cursor:
        cursor.execute(statement)
        return cursor.fetchone()[0] if cursor.description else None


def make_serializable():
    driver = connection.connection
    driver.isolation_level = 4 if hasattr(driver, "pgconn") else 3  # In psycopg 3, and in 2.


def meet(count):
    with lock:
        shared = barrier(count)
    shared.wait(60)


def enter_tenant():
    own.value = "acme"
    set_current_tenant("acme")


def outlast_a_cancel():
    context = current_context()
    context.progress("waiting")
    context.cancelled.wait(60)


@transaction.atomic
def leave_an_iterator():
    """Do what `QuerySet.iterator` does in a loop that ends early."""
    unfinished.append(cursor := connection.chunked_cursor())
    cursor.execute("SELECT generate_series(1, 9)")


@transaction.atomic
def insert_while_collecting():
    sql("INSERT INTO entries VALUES (1)")
    with suppress(Exception):  # As the garbage collector does, when it frees the iterator.
        unfinished.pop().close()


ACTIONS = {
    "iterate": leave_an_iterator,
    "collect": insert_while_collecting,
    "raise": lambda: 1 / 0,
    "outlast": outlast_a_cancel,
    "atomic": lambda: transaction.atomic().__enter__(),
    "autocommit": lambda: transaction.set_autocommit(False),
    "commit": transaction.commit,
    "driver": lambda: setattr(connection.connection, "autocommit", False),
    "tenant": enter_tenant,
    "serializable": make_serializable,
    "isolation": transaction.atomic(lambda: sql("SHOW transaction_isolation")),
    "library": lambda: type(connection.connection).__module__.partition(".")[0],
    "schema": lambda: connection.set_schema("acme"),
}


def look_and_do(actions):
    """An action is a name in `ACTIONS`, the number of tasks to wait for, or SQL."""
    seen = {
        "rows": sql("SELECT count(*) FROM entries"),
        "session": sessions[connection.connection],
        "tenant": get_current_tenant(),
        "local": getattr(own, "value", None),
    }
    for action in actions:
        if isinstance(action, int):
            meet(action)
        else:
            seen["answer"] = ACTIONS[action]() if action in ACTIONS else sql(action)
    return seen


@task
def plain(*actions):
    return look_and_do(actions)


@task
def thread():
    """Unlike `plain`, it uses no `threading.local` but Django's."""
    return sql(f"SELECT {threading.get_native_id()}")


@options(new_thread=True)
@task
def new_thread():
    return thread.call()


@task
def in_fork(statement):
    with multiprocessing.get_context("fork").Pool(1) as pool:
        return pool.apply(sql, [statement])


@task
def in_own_thread(statement):
    with ThreadPoolExecutor(1) as pool:
        return pool.submit(sql, statement).result()


@task
async def in_shared_thread(statement):
    return await asyncio.to_thread(sql, statement)


@options(process=True)
@task
def in_process(*actions):
    return look_and_do(actions)


@task
async def on_loop(*actions):
    return await sync_to_async(look_and_do)(actions)


@task
async def in_step(*actions):
    return await current_context().step("do", look_and_do, actions)


@task
def in_plain_step(*actions):
    return current_context().step("do", look_and_do, actions).result()


@task
def step_in_transaction(is_made_inside):
    context = current_context()
    early = None if is_made_inside else context.step("do", look_and_do, ["SELECT 1"])
    with transaction.atomic():
        step = context.step("do", look_and_do, ["SELECT 1"]) if is_made_inside else early
        return step.result()


@task
def insert(amount):
    with connection.cursor() as cursor:
        cursor.execute("INSERT INTO entries VALUES (%s)", [amount])


@task
def with_cleanup(statement, cleanup):
    try:
        sql(statement)
    finally:
        sql(cleanup)


@task
def in_timed_step(statement):
    try:
        current_context().step("do", sql, statement).using(timeout=1, max_attempts=1).result()
    except StepFailed as error:
        return error.error


@task
def compensating(statement, compensation):
    context = current_context()
    try:
        context.step("do", sql, statement).using(max_attempts=1).result()
    finally:
        context.step("undo", sql, compensation).result()


@task
def without_database():
    return "answered"
