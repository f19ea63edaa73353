"""Handlers of all three kinds with resources and middleware, for a worker and its processes."""

from __future__ import annotations

import asyncio
import os
import sqlite3
import threading
from contextvars import ContextVar
from pathlib import Path

from quorate import GiveUp, middleware, resource, task
from quorate.client.current_run import current_run

NOTES_VARIABLE = "SURROUNDED_NOTES"

left_behind = ContextVar("left_behind", default="nothing")
entered_by = ContextVar("entered_by")


def note(text):
    with Path(os.environ[NOTES_VARIABLE]).open("a") as notes:
        notes.write(f"{text}\n")


def place():
    return [os.getpid(), threading.get_ident()]


@resource
def database():
    connection = sqlite3.connect(":memory:")
    note("open database")
    yield connection
    connection.close()  # SQLite refuses this on another thread.
    note("close database")


@resource
async def pool():
    async with asyncio.TaskGroup():
        note("open pool")
        yield os.getpid()
    note("close pool")


@middleware
def translate(_context):
    entered_by.set(place())
    try:
        yield
    except KeyError as error:
        raise GiveUp(f"no such thing: {error}") from error


def look(context, missing):
    if missing:
        raise KeyError(missing)
    seen = {
        "pool is local": context.get(pool) == os.getpid(),
        "database": type(context.get(database)).__name__,
        "middleware is local": entered_by.get() == place(),
        "task is current": getattr(current_run.get(), "task_id", None) == context.task_id,
        "left behind": left_behind.get(),
    }
    left_behind.set(context.task_id)
    return seen


@task("surrounded.loop")
async def on_loop(context, missing=None):
    return look(context, missing)


@task("surrounded.thread")
def on_thread(context, missing=None):
    return look(context, missing)


@task("surrounded.process", process=True)
def in_process(context, missing=None):
    return look(context, missing)
