"""Celery's result backend, which keeps results in the cluster's key-value store.

Celery creates one backend for each thread, so a backend shares the process's connection. Importing
this module also wraps the check for failed parents in Celery's `AsyncResult`.
"""

from __future__ import annotations

import io
import logging
import math
import pickle
import sys
import time
from collections import defaultdict
from collections.abc import Callable, Iterable, Iterator
from contextlib import suppress
from functools import partial, wraps
from typing import Any

from celery import exceptions, maybe_signature, states
from celery._state import get_current_worker_task
from celery.backends.base import KeyValueStoreBackend
from celery.result import AsyncResult, GroupResult, ResultSet, allow_join_result
from celery.utils.functional import _regen
from celery.utils.serialization import UnpickleableExceptionWrapper
from kombu.exceptions import DecodeError, KombuError
from kombu.utils.compat import detect_environment

from quorate.celery.address import parse_address, valid_name
from quorate.celery.chords import Chord
from quorate.celery.forgetting import delete_tasks
from quorate.celery.groups import Send, leaves_of, read_ahead, send_soon
from quorate.celery.link import OUTAGES, ClusterUnavailable, link_to, retrying
from quorate.celery.messages import RUNS_AS, Object
from quorate.celery.patience import CallOptions, backend_timeouts, call_options
from quorate.celery.settings import report_for_backend
from quorate.celery.values import Value, Values, ttl_of
from quorate.celery.watches import LATE_SECONDS, Watch
from quorate.conversion.scrubbing import OWN, run_secrets, scrubbed
from quorate.exception_names import current_name, released_name

INTERVAL_SECONDS = 1.0  # How often `get` calls `on_interval`, which checks for failed parents.

log = logging.getLogger(__name__)


class Backend(KeyValueStoreBackend):
    key_t = str
    task_keyprefix = ""
    group_keyprefix = "group:"
    is_async = True  # A group's promise is fulfilled with those of its members.
    supports_autoexpire = supports_native_join = True
    supports_result_compression = supports_failure_expires = True

    def __init__(self, app: Any, url: str | None = None, **options: Any) -> None:
        super().__init__(app, url=url or app.conf.broker_url, **options)
        # Waits for results have their own time limit, so they use the link without timeouts.
        self._unlimited = link_to(parse_address(self.url))
        self._link = self._unlimited.with_timeouts(backend_timeouts(app.conf))
        transport_options = app.conf.get("result_backend_transport_options") or {}
        self._retry_policy = self.retry_policy | transport_options.get("retry_policy", {})
        self._results = Values(self._link, "results")
        self._waiters: dict[str, Any] = {}  # See `add_pending_result`.
        report_for_backend(app.conf)

    def __reduce__(self, args: Any = (), kwargs: Object | None = None) -> Any:
        return super().__reduce__(args, {**(kwargs or {}), "url": self.url})

    def exception_safe_to_retry(self, exc: BaseException) -> bool:
        return isinstance(exc, ClusterUnavailable)

    def prepare_exception(self, exc: BaseException, serializer: str | None = None) -> Any:
        """Celery stores the `repr` of the exception's arguments, which may show a request."""
        prepared = super().prepare_exception(exc, serializer)
        if isinstance(prepared, dict):
            prepared = run_secrets.get().scrub_value(prepared)
        elif isinstance(prepared, UnpickleableExceptionWrapper):
            prepared = UnpickleableExceptionWrapper(*run_secrets.get().scrub_value(prepared.args))
        return _with_module(prepared, released_name)

    def exception_to_python(self, exc: Any) -> Any:
        return super().exception_to_python(_with_module(exc, current_name))

    def decode(self, payload: Any) -> Any:
        """A pickle from an earlier release may name one of our modules that has moved since."""
        try:
            return super().decode(payload)
        except DecodeError:  # Celery raises another error if it does not accept pickles.
            if self.serializer == "pickle":
                with suppress(Exception):
                    return _RenamingUnpickler(io.BytesIO(payload)).load()
            raise

    # Keys.

    def get(self, key: str) -> Value | None:
        prefetched = read_ahead.get()
        return prefetched.get(self, key) if prefetched else self.mget([key])[0]

    def mget(self, keys: Iterable[str]) -> list[Value | None]:
        return self._link.run(self._results.get_many, list(map(valid_name, keys)))

    def set(self, key: str, value: Value) -> None:
        self._write(self._prepare_put(key, value, self.expires))

    def delete(self, key: str) -> None:
        send_soon(self._link, partial(self._results.delete, valid_name(key)))

    def meta_from_decoded(self, meta: Object) -> Any:
        """Programs see the same fields as with Celery's own backends."""
        return super().meta_from_decoded({k: v for k, v in meta.items() if k != RUNS_AS})

    def _forget(self, task_id: str) -> None:
        # A task that forgets its own result must not wait for its end.
        running = get_current_worker_task()
        is_own = running is not None and running.request.id == task_id
        send_soon(self._link, partial(self._delete_with_tasks, task_id, is_own=is_own))

    async def _delete_with_tasks(self, task_id: str, *, is_own: bool) -> None:
        key = valid_name(self.get_key_for_task(task_id))
        (value,) = await self._results.get_many([key])
        meta: Object = {}
        with suppress(KombuError):  # A result that cannot be decoded must still be deleted.
            meta = {} if value is None else self.decode(value)
        is_ending = meta.get("status") in (states.SUCCESS, states.FAILURE) and not is_own
        await delete_tasks(self._link.client, str(task_id), meta.get(RUNS_AS), is_ending=is_ending)
        await self._results.delete(key)

    def _store_result(
        self,
        task_id: str,
        result: object,
        state: str,
        traceback: str | None = None,
        request: object = None,
        **_: object,
    ) -> object:
        traceback = scrubbed(traceback) if isinstance(traceback, str) else traceback
        meta = self._get_result_meta(result, state, traceback, request) | {"task_id": str(task_id)}
        runs_as = (getattr(request, "properties", None) or {}).get(RUNS_AS)
        if runs_as not in (None, meta["task_id"]) and getattr(request, "id", None) == task_id:
            meta[RUNS_AS] = runs_as  # A retry has an id of its own, which `forget` needs.
        seconds = self.expires
        if state == states.FAILURE:
            seconds = self.prepare_expires(self.app.conf.get("result_failure_expires"))
        key = self.get_key_for_task(task_id)
        is_success = state == states.SUCCESS
        value = OWN.overwritten(self.encode(meta))
        put = self._prepare_put(key, value, seconds, final=is_success, linger=is_success)
        if state == states.REVOKED and request is None:  # It may be one of thousands.
            send_soon(self._link, put)
        else:
            self._write(put)
        return result

    def _prepare_put(self, key: str, value: Value, seconds: float | None, **options: bool) -> Send:
        options.setdefault("evictable", True)
        return partial(self._results.put, valid_name(key), value, ttl=ttl_of(seconds), **options)

    def _write(self, send: Callable[..., Any], *args: object) -> Any:
        """Run a write with retries. As with Redis, a read has no retries and fails at once."""
        return retrying(partial(self._link.run, send, *args), self._retry_policy)

    # Waiting.

    def wait_for_pending(
        self, result: Any, callback: object = None, propagate: bool = True, **options: Any
    ) -> Any:
        if waiter := self._waiters.pop(result.id, None):
            waiter.kill(block=False)
        for _ in self._iter_finished([result], **options):
            pass
        return result.maybe_throw(propagate=propagate, callback=callback)

    def iter_native(self, result: Any, **options: Any) -> Iterator[tuple[str, Any]]:
        """Yield a group's results as they end. Nested groups come last, and are ready by then."""
        direct_ids = {id(child) for child in result.results}
        for leaf in self._iter_finished(leaves_of(result), **options):
            if id(leaf) in direct_ids:
                yield leaf.id, leaf._cache
        groups = (child for child in result.results if isinstance(child, ResultSet))
        yield from ((group.id, list(group.results)) for group in groups)

    def add_pending_result(self, result: Any, weak: bool = False) -> Any:
        """With gevent, the callbacks of `then` run although nobody calls `get`.

        `get` calls this too, but ends the greenlet before it has started.
        """
        if not weak and detect_environment() == "gevent":
            self._waiters[result.id] = sys.modules["gevent"].spawn(self._fulfil, result)
        return result

    def _fulfil(self, result: Any) -> None:
        self._waiters.pop(result.id, None)
        self.wait_for_pending(result, propagate=False)

    def _iter_finished(
        self,
        results: Iterable[Any],
        timeout: float | None = None,
        on_message: Callable[[Object], object] | None = None,
        on_interval: Callable[[], object] | None = None,
        **_: object,
    ) -> Iterator[Any]:
        self._ensure_not_eager()
        until = time.monotonic() + (math.inf if timeout is None else timeout)
        waiting = defaultdict(list)
        for result in results:
            if result._cache:
                yield result
            else:
                waiting[valid_name(self.get_key_for_task(result.id))].append(result)
        watch = Watch(self._results, waiting)
        while watch.versions:
            seconds = min(max(until - time.monotonic(), 0), INTERVAL_SECONDS)
            for key, value in self._unlimited.run(watch.changes, seconds):
                if value is not None and self._deliver_value(waiting[key], value, on_message):
                    del watch.versions[key]
                    yield from waiting[key]
            if on_interval:  # Also at the end, so that the error of a parent goes first.
                on_interval()
            if watch.versions and time.monotonic() >= until:
                raise exceptions.TimeoutError("The operation timed out.")

    def _deliver_value(self, results: list[Any], value: Value, on_message: Any) -> bool:
        """Pass a stored *value* to the *results* that wait for it. Returns whether it is final."""
        meta = self.decode_result(value)
        if on_message:
            on_message(meta)
        for result in results:
            result._maybe_set_cache(dict(meta))
        return meta["status"] in states.READY_STATES

    # Chords.

    def apply_chord(self, header_result_args: Any, _body: object, **_: object) -> None:
        """Save the structure of a header with nested groups. A generator must stay unread."""
        group_id, members = header_result_args
        if isinstance(members, _regen):
            return
        if any(isinstance(member, GroupResult) for member in members):
            saved = self.encode({"result": self.app.GroupResult(group_id, members).as_tuple()})
            key = self.get_key_for_group(group_id)
            self._write(self._prepare_put(key, saved, self._chord(group_id).ttl, evictable=False))

    def set_chord_size(self, group_id: str, chord_size: int) -> None:
        self._write(self._chord(group_id).set_size, chord_size)

    def add_to_chord(self, group_id: str, result: Any) -> None:
        self._link.run(self._chord(group_id).add_member, str(result.id))

    def on_chord_part_return(self, request: Any, state: str, result: object, **_: object) -> None:
        if not request.group or not request.id:
            return
        chord = self._chord(request.group)
        outcome = [request.group_index, request.id, state, self.encode_result(result, state)]
        outcomes = self._write(chord.end_member, str(request.id), self.encode(outcome))
        if outcomes is None:  # It is not this member's turn to submit the body.
            return
        body = maybe_signature(request.chord, app=self.app)
        restore = partial(self.restore_group, request.group, cache=False)
        header = retrying(restore, self._retry_policy)
        try:
            body.delay(self._ordered_results(outcomes) if header is None else self._join(header))
        except Exception as error:
            log.exception("chord %s has failed", request.group)
            is_chord_error = isinstance(error, exceptions.ChordError)
            failure = error if is_chord_error else _chord_error("Join error:", error)
            self.chord_error_from_stack(body, failure)
        self._write(chord.delete)
        if header is not None:
            self.save_group(request.group, header)  # From now on, it expires like a result.

    def _chord(self, group_id: str) -> Chord:
        expires = self.prepare_expires(self.app.conf.get("result_chord_expires"))
        return Chord(self._link, group_id, expires)

    def _ordered_results(self, outcomes: list[Value | None]) -> list[object]:
        """The results by their index in the header. Raises `ChordError` if a member has failed."""
        # Each outcome begins with its index. Those without an index go last.
        members = sorted(map(self.decode, outcomes), key=lambda m: (m[0] is None, m[0] or 0))
        for _, task_id, state, result in members:
            if state in states.PROPAGATE_STATES:
                raise _chord_error(f"Dependency {task_id} raised", self.exception_to_python(result))
        return [result for *_, result in members]

    def _join(self, header: Any) -> object:
        with allow_join_result():
            return header.join_native(timeout=self.app.conf.result_chord_join_timeout)


class _RenamingUnpickler(pickle.Unpickler):
    def find_class(self, module: str, name: str) -> Any:
        return super().find_class(current_name(module), name)


def _with_module(stored: Any, rename: Callable[[str], str]) -> Any:
    """Rename the module of a stored exception. Celery looks it up, and does not import it."""
    if isinstance(stored, dict) and isinstance(module := stored.get("exc_module"), str):
        return {**stored, "exc_module": rename(module)}
    return stored


def _chord_error(what: str, cause: BaseException) -> Exception:
    error: Exception = exceptions.ChordError(f"{what} {cause!r}")
    error.__cause__ = cause
    return error


def _ignoring_outages(check_parents: Any) -> Any:
    """`get` checks for failed parents periodically. An outage must not end or prolong `get`."""

    @wraps(check_parents)
    def check(result: Any) -> None:
        token = call_options.set(CallOptions(LATE_SECONDS))
        try:
            check_parents(result)
        except ClusterUnavailable as error:
            if not isinstance(error.__cause__, OUTAGES):
                raise  # A parent has failed with this error.
        finally:
            call_options.reset(token)

    return check


AsyncResult._maybe_reraise_parent_error = _ignoring_outages(AsyncResult._maybe_reraise_parent_error)
