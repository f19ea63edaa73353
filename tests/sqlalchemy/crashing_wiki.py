"""The application and the worker's module of the crash test of debounce.

As a program, it commits the edits from its first argument to its second, and kills itself. Its
relay has then delivered some rows, and has deleted none.
"""

from __future__ import annotations

import fcntl
import os
import signal
import sys
import threading
import time
from pathlib import Path

import sqlalchemy as sa

from quorate import task
from quorate.sqlalchemy import Outbox

FOLDER = Path(os.environ["WIKI_FOLDER"])
PAGES = ("by-time", "by-version")

engine = sa.create_engine(f"sqlite:///{FOLDER / 'wiki.sqlite3'}")
outbox = Outbox(engine, sa.MetaData())


@task("reindex")
def reindex(page: str, edit: int) -> None:
    """Record the run. The kernel's lock shows an overlap, and ends with a killed process."""
    with (FOLDER / page).open("a", buffering=1) as runs:
        try:
            fcntl.flock(runs, fcntl.LOCK_EX | fcntl.LOCK_NB)
        except BlockingIOError:
            runs.write(f"overlapped {edit} {os.getpid()}\n")
        runs.write(f"began {edit} {os.getpid()}\n")
        time.sleep(0.5)  # Longer than the longest wait, so that the next task is due meanwhile.
        runs.write(f"ended {edit} {os.getpid()}\n")


def submissions(edit):
    debounced = reindex.using(debounce=0.1, debounce_max=0.2)
    for page, more in zip(PAGES, ({}, {"debounce_version": edit}), strict=True):
        yield debounced.using(unique_key=page, **more).submission(page, edit)


def hang_before_a_deletion(_connection, _cursor, statement, *_others):
    if statement.startswith("DELETE"):
        threading.Event().wait()


if __name__ == "__main__":
    sa.event.listen(engine, "before_cursor_execute", hang_before_a_deletion)
    for number in range(int(sys.argv[1]), int(sys.argv[2]) + 1):
        with engine.begin() as connection:
            for submission in submissions(number):
                outbox.add(connection, submission)
        time.sleep(0.02)
    os.kill(os.getpid(), signal.SIGKILL)
