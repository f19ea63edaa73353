"""Follows a task through a Celery worker. All use of the worker's private names is here.

An acknowledgement has no outcome, and usually comes before the task runs. The worker's main process
has no signal for the end of a task either. So each request gets a subclass that reports it.
"""

from __future__ import annotations

from collections.abc import Callable, Collection
from functools import lru_cache
from typing import Any

from billiard.einfo import ExceptionInfo, ExceptionWithTraceback
from celery import signals, states
from celery.bootsteps import RUN
from celery.exceptions import (
    Ignore,
    Reject,
    Retry,
    TaskRevokedError,
    TimeLimitExceeded,
    WorkerLostError,
)
from celery.worker import state, strategy
from celery.worker.consumer import Consumer, Gossip, Mingle
from celery.worker.request import Request

from quorate.celery.backend import Backend
from quorate.celery.deliveries import REJECTED, RETURNED, REVOKED, Delivery, Obstacle
from quorate.celery.link import ClusterUnavailable
from quorate.celery.messages import encodable
from quorate.celery.publisher import retried_task_id
from quorate.conversion.scrubbing import scrubbed
from quorate.worker.outcomes import Completed, Failed, Outcome

TEXT_CHARACTERS_MAX = 7_000  # Of an error or a traceback.
RESULT_CHARACTERS_MAX = 100_000  # Of the result's text in the task. The backend has all of it.

_UTF8_BYTES_MAX = 4  # Of one character.

Gossip.compatible_transports.add("quorate")
Mingle.compatible_transports.add("quorate")


def worker_of(callback: Any) -> Any:
    """Celery's `Consumer`, if *callback* is that of its task consumer. Otherwise None."""
    on_decode_error = getattr(getattr(callback, "__self__", None), "on_decode_error", None)
    worker = getattr(on_decode_error, "__self__", None)
    return worker if isinstance(worker, Consumer) else None


def is_reconnecting(worker: Any) -> bool:
    """Whether the worker's running tasks go on although it closes its connection."""
    return worker is not None and worker.controller.blueprint.state == RUN


def hand_over(worker: Any, name: str, delivery: Delivery, receive: Callable[[], object]) -> None:
    """Call *receive*, which passes a message to the strategy of the task *name*.

    A custom strategy, such as that of celery-batches, may run a task without calling its request.
    So a task that must not start goes to Celery's default strategy instead.
    """
    task_strategy = worker.strategies.get(name)
    if task_strategy is None or getattr(task_strategy, "__module__", None) == strategy.__name__:
        receive()
    elif delivery.obstacle is None:
        delivery.has_custom_strategy = True
        receive()
    else:
        worker.strategies[name] = strategy.default(worker.app.tasks[name], worker.app, worker)
        try:
            receive()
        finally:
            worker.strategies[name] = task_strategy


def outcome_without_request(delivery: Delivery, *, is_readable: bool) -> Outcome:
    """Why a worker has acknowledged a message for which it has announced no request."""
    if not is_readable:
        return Failed("the worker cannot decode the message; see its log", retry=False)
    if not delivery.has_custom_strategy:  # Celery's strategy drops only revoked and expired tasks.
        return REVOKED
    is_revoked = delivery.envelope is not None and delivery.envelope.task_id in state.revoked
    return REVOKED if is_revoked else Completed(None)


class _Reporting(Request):
    """Mixed into the class of each Celery request, to report the outcome to its `Delivery`."""

    delivery: Delivery
    _is_requeued = _is_revoking = False
    # Set if the task's process was lost, but Celery reports no failure.
    _outcome_after_loss: Outcome | None = None

    def execute_using_pool(self, pool: Any, **options: Any) -> Any:
        match self.delivery.obstacle:
            case None:
                self.delivery.is_in_pool = True
                return super().execute_using_pool(pool, **options)
            case Obstacle.REVOKED:
                if not self.revoked():
                    # The arguments are Celery's reason, terminated, signum and expired.
                    self._announce_revoked("revoked", False, None, False)
            case Obstacle.STARTED_BEFORE:
                self._end_lost_run()
            case Obstacle.LEASE_ENDED:
                state.task_ready(self)
                self.delivery.end(RETURNED)
        raise TaskRevokedError(self.id)  # The worker then frees the place in its pool.

    def on_accepted(self, *args: Any, **options: Any) -> None:
        self.delivery.has_started = True
        if not self.task.acks_late:
            self.delivery.holder.mark_soon(self.delivery)
        super().on_accepted(*args, **options)

    def on_success(self, ended: Any, **options: Any) -> None:
        try:
            super().on_success(ended, **options)
        except BaseException as error:
            self._end(_outcome_of(error))
            raise
        has_failed, result_text, _ = ended
        if not has_failed:
            self._end(self._completed(result_text))

    def on_failure(self, exc_info: Any, *args: Any, **options: Any) -> None:
        error = exc_info.exception
        error = error.exc if isinstance(error, ExceptionWithTraceback) else error
        # Only the task's own exceptions come with `return_ok`. A lost process is never expected.
        is_expected = bool(options.get("return_ok")) and self._expects(exc_info.type, error)
        try:
            super().on_failure(exc_info, *args, **options)
        except ClusterUnavailable:  # The next worker stores the failure.
            self.delivery.end(RETURNED)
            raise
        finally:
            # After a hard time limit, `on_timeout` may still acknowledge the task, and ends it.
            if self.acknowledged or not isinstance(error, TimeLimitExceeded):
                outcome = _outcome_of(error, exc_info.traceback, is_expected=is_expected)
                self._end(self._outcome_after_loss or outcome)

    def on_timeout(self, soft: bool, timeout: float) -> None:
        try:
            super().on_timeout(soft, timeout)
        finally:
            if not soft:
                self._end(_outcome_of(TimeLimitExceeded(timeout)))

    def acknowledge(self) -> None:
        super().acknowledge()
        self._end_outside_pool(Completed(None))

    def reject(self, requeue: bool = False) -> None:
        self._is_requeued |= requeue and not self.acknowledged
        super().reject(requeue)
        self._end_outside_pool(REJECTED)

    def _announce_revoked(self, *args: Any) -> None:
        # With gevent, the killed task reports a success while the revocation is being stored.
        self._is_revoking = True
        try:
            super()._announce_revoked(*args)
        finally:
            self.delivery.end(REVOKED if self.acknowledged else RETURNED)

    def _retry_worker_lost(self, exc: BaseException, *args: Any) -> bool:
        """Celery 5.7 calls this for a task with `retry_on_worker_lost`."""
        token = retried_task_id.set(self.delivery.lease["id"])
        try:
            is_retried: bool = super()._retry_worker_lost(exc, *args)
        finally:
            retried_task_id.reset(token)
        if is_retried:
            retry = Retry(exc=exc, when=self.task.default_retry_delay)
            self._outcome_after_loss = _outcome_of(retry)
        return is_retried

    def _success_was_stored(self) -> Any:
        """Celery 5.7 asks this when it has lost the task's process."""
        if stored := super()._success_was_stored():
            self._outcome_after_loss = self._completed(self._finish_success(stored["result"]))
        return stored

    def __del__(self) -> None:
        """Free the slot of a request that Celery has dropped without an outcome."""
        if not self.delivery.has_ended:
            self._end(Failed("the worker has dropped the task; see its log", retry=False))

    def _end(self, outcome: Outcome) -> None:
        """Report *outcome*. As in AMQP, an unacknowledged or requeued task returns to its queue."""
        if not self._is_revoking:
            self.delivery.end(outcome if self.acknowledged and not self._is_requeued else RETURNED)

    def _end_outside_pool(self, outcome: Outcome) -> None:
        """If a strategy runs the task by itself, nothing follows its acknowledgement."""
        if self.delivery.has_custom_strategy and not self.delivery.is_in_pool:
            self._end(outcome)

    def _end_lost_run(self) -> None:
        """End a task whose earlier worker was lost: with its stored success, or as a failure."""
        backend = self.task.backend
        stored = backend.get_task_meta(self.id) if isinstance(backend, Backend) else {}
        if stored.get("status") == states.SUCCESS:
            result_text = self._finish_success(stored["result"])
            self.acknowledge()
            self.on_success((False, result_text, 0.0))  # Has failed, the result, the run time.
            return
        self.acknowledge()
        try:
            raise WorkerLostError("the worker was lost while it ran this task")  # noqa: TRY301
        except WorkerLostError:
            self.on_failure(ExceptionInfo())

    def _finish_success(self, result: object) -> str:
        """Notify the chord, which a lost run may not have done. Returns the result as text."""
        if isinstance(backend := self.task.backend, Backend):  # Others would count it twice.
            backend.mark_as_done(self.id, result, self._context, store_result=False)
        return repr(result)[: self.task.resultrepr_maxsize]

    def _expects(self, kind: type, error: BaseException) -> bool:
        """Whether `throws` lists *error*. *kind* is its class even if Celery cannot pickle it."""
        throws = self.task.throws or ()
        expected = throws if isinstance(throws, Collection) else [throws]
        bases = (*kind.__mro__, *type(error).__mro__)
        return not isinstance(error, Reject | MemoryError) and any(cls in bases for cls in expected)

    def _completed(self, result_text: object) -> Outcome:
        if self.ignore_result or self.task.ignore_result:
            return Completed(None)
        result = encodable(scrubbed(str(result_text)))[:RESULT_CHARACTERS_MAX]
        return Completed(result, _UTF8_BYTES_MAX * len(result))


def _outcome_of(
    error: BaseException, traceback: str | None = None, *, is_expected: bool = False
) -> Outcome:
    name = type(error).__name__
    text = encodable(scrubbed(f"{name}: {error}".removesuffix(": ")))[:TEXT_CHARACTERS_MAX]
    # A retry or a replacement is another task. And nobody should retry an expected error.
    # The dashboard recognises the first two by the start of this text, so that is frozen.
    if is_expected or isinstance(error, Retry | Ignore):
        return Completed(text, _UTF8_BYTES_MAX * len(text))
    traceback_text = encodable(scrubbed(traceback or text))
    exception = {"type": name, "traceback": traceback_text[-TEXT_CHARACTERS_MAX:]}
    return Failed(text, retry=False, exception=exception)


@lru_cache(maxsize=4_096)  # Celery makes a class for each task type and connection.
def _reporting_class(kind: type) -> type:
    return type(kind.__name__, (_Reporting, kind), {})


def _follow(request: Any, **_: object) -> None:
    delivery = request.message.delivery_tag
    if isinstance(delivery, Delivery):
        delivery.has_request = True
        request.delivery = delivery
        request.__class__ = _reporting_class(request.__class__)


signals.task_received.connect(_follow, weak=False)
