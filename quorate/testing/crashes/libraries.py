"""Reports to a crash test what libraries do for a run: commits, uploads, and locks in a cache.

It imports no such library, and removes its patches and listeners when the trial ends.
"""

from __future__ import annotations

import sys
import weakref
from collections.abc import Callable
from contextlib import ExitStack
from functools import partial
from typing import TYPE_CHECKING, Any

from quorate.testing.crashes import runs
from quorate.testing.crashes.points import Moment

if TYPE_CHECKING:
    from quorate.testing.crashes.trial import Trial


def _watch_storage(trial: Trial, stack: ExitStack, module: Any) -> None:
    """Patch `save`: a `FileField` stores its file and then its row, within one call."""
    original = module.Storage.save

    def save(*args: Any, **kwargs: Any) -> Any:
        name = original(*args, **kwargs)
        runs.on_effect(trial, Moment.STORED)
        return name

    module.Storage.save = save
    stack.callback(setattr, module.Storage, "save", original)


def _watch_cache(name: str, trial: Trial, stack: ExitStack, module: Any) -> None:
    """Patch `add`, so that a dead run's lock expires by the cluster's clock, or if it is polled."""
    backend = getattr(module, name)
    original = backend.add
    default = sys.modules["django.core.cache.backends.base"].DEFAULT_TIMEOUT
    holders: dict[str, tuple[runs.WatchedRun, float]] = {}  # With the time of expiry, in ms.

    def add(self: Any, key: Any, value: Any, timeout: Any = default, version: Any = None) -> Any:
        if (run := runs.current(trial)) is None:
            return original(self, key, value, timeout, version)
        full_key, now_ms = self.make_key(key, version), run.node.now_ms()
        holder, expires_ms = holders.get(full_key, (run, 0))
        if holder.is_dead and (now_ms >= expires_ms or run.count_poll(("", full_key), is_put=True)):
            self.delete(key, version)
        if is_added := original(self, key, value, timeout, version):
            holders.pop(full_key, None)
            if (seconds := self.default_timeout if timeout is default else timeout) is not None:
                holders[full_key] = run, now_ms + seconds * 1000
        return is_added

    backend.add = add
    stack.callback(setattr, backend, "add", original)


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
            runs.on_effect(trial, Moment.COMMIT)
            original(connection)
            moment = Moment.CALLBACKS if connection.run_on_commit else Moment.COMMITTED
            runs.on_effect(trial, moment)
        except runs.WorkerDied:
            connection.run_on_commit = []  # A dead process tells them of no commit or rollback.
            connection.rollback()
            raise

    module.BaseDatabaseWrapper.commit = commit
    stack.callback(setattr, module.BaseDatabaseWrapper, "commit", original)


def _is_of_outbox(callback: object) -> bool:
    return getattr(callback, "__module__", None) in (
        "quorate.django.outbox",
        "quorate.django.holds",
    )


def _watch_sqlalchemy(trial: Trial, stack: ExitStack, orm: Any) -> None:
    def on_commit(moment: Moment, session: Any) -> None:
        if not session.in_nested_transaction():
            runs.on_effect(trial, moment)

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
WATCHERS: dict[str, Callable[[Trial, ExitStack, Any], None]] = {
    "django.core.cache.backends.db": partial(_watch_cache, "DatabaseCache"),
    "django.core.cache.backends.filebased": partial(_watch_cache, "FileBasedCache"),
    "django.core.cache.backends.locmem": partial(_watch_cache, "LocMemCache"),
    "django.core.cache.backends.redis": partial(_watch_cache, "RedisCache"),
    "django.core.files.storage.base": _watch_storage,
    "django.db.backends.base.base": _watch_django,
    "sqlalchemy.orm": _watch_sqlalchemy,
}
