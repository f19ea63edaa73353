"""Reports each commit of Django and of SQLAlchemy's sessions to a crash test.

It imports neither library, and removes its patches and listeners when the trial ends.
"""

from __future__ import annotations

import sys
import weakref
from contextlib import ExitStack
from functools import partial
from typing import TYPE_CHECKING, Any

from quorate.testing.crashes import runs
from quorate.testing.crashes.points import Moment

if TYPE_CHECKING:
    from quorate.testing.crashes.trial import Trial


def _watch_django(trial: Trial, stack: ExitStack, module: Any) -> None:
    """Patch `commit`: Django has no hook before it, and `on_commit` callbacks come too late."""
    original = module.BaseDatabaseWrapper.commit

    def commit(connection: Any) -> None:
        if (run := runs.current(trial)) is not None:
            # If a crash drops these callbacks, a real worker's sweep still finds the outbox's rows.
            registered = (callback for _savepoints, callback, *_ in connection.run_on_commit)
            callbacks = (getattr(callback, "func", callback) for callback in registered)
            run.after_crash += filter(_is_of_outbox, callbacks)
        try:
            runs.on_commit(trial, Moment.COMMIT)
            original(connection)
            moment = Moment.CALLBACKS if connection.run_on_commit else Moment.COMMITTED
            runs.on_commit(trial, moment)
        except runs.WorkerDied:
            connection.rollback()  # This also drops the callbacks, which `atomic` would call.
            raise

    module.BaseDatabaseWrapper.commit = commit
    stack.callback(setattr, module.BaseDatabaseWrapper, "commit", original)


def _is_of_outbox(callback: object) -> bool:
    return getattr(callback, "__module__", None) == "quorate.django.outbox"


def _watch_sqlalchemy(trial: Trial, stack: ExitStack, orm: Any) -> None:
    def on_commit(moment: Moment, session: Any) -> None:
        if not session.in_nested_transaction():
            runs.on_commit(trial, moment)

    def on_begin(session: Any, _transaction: Any, connection: Any) -> None:
        if not connection.dialect.is_async and (run := runs.current(trial)):
            run.after_crash.append(partial(_roll_back, weakref.ref(session)))

    event = sys.modules["sqlalchemy.event"]
    for name, listener in (
        ("after_begin", on_begin),
        ("before_commit", partial(on_commit, Moment.COMMIT)),
        ("after_commit", partial(on_commit, Moment.COMMITTED)),
    ):
        # Be closest to the event: last of the listeners before it, and first of those after it.
        event.listen(orm.Session, name, listener, insert=name != "before_commit")
        stack.callback(event.remove, orm.Session, name, listener)


def _roll_back(reference: weakref.ref[Any]) -> None:
    """Roll back, as a kill would, a session that outlives its run, such as a scoped session."""
    if (session := reference()) is not None:
        try:
            session.rollback()
        except sys.modules["sqlalchemy.exc"].InvalidRequestError:  # It crashed during the commit.
            session.close()


# For each library's module, the function that begins to watch it.
WATCHERS = {"django.db.backends.base.base": _watch_django, "sqlalchemy.orm": _watch_sqlalchemy}
