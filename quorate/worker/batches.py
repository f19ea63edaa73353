"""The `@batch_task` decorator and the handlers that it makes.

To callers, such a handler takes one item and gives one result. Only `call` deals with lists. This
module does no I/O: `batch_run.py` runs the handler in a worker.
"""

from __future__ import annotations

import inspect
import logging
from collections.abc import Callable, Collection, Coroutine, Iterable, Sequence
from dataclasses import asdict
from functools import cached_property
from types import CoroutineType, NoneType, UnionType
from typing import (
    TYPE_CHECKING,
    Any,
    Generic,
    NoReturn,
    Protocol,
    TypeVar,
    Union,
    Unpack,
    cast,
    get_args,
    get_origin,
    overload,
)

from quorate.base.values.constants import BATCH_SIZE_MAX, BATCH_WAIT_SECONDS_MAX, LARGE_BYTES_MAX
from quorate.client.submissions import SubmitOptions, TaskOptions
from quorate.conversion.annotations import Annotation, annotations_of, signature_of
from quorate.conversion.results import ResultType, of_annotation
from quorate.conversion.scrubbing import run_secrets
from quorate.protocol.wire.timestamps import Duration, in_seconds
from quorate.worker.batch_item import BatchItem
from quorate.worker.batch_order import PairedItems, moved_positions
from quorate.worker.context import Context, found_mistake
from quorate.worker.exceptions import log_failure
from quorate.worker.handler import Handler
from quorate.worker.kept_values import kept_encrypted, kept_result, marked
from quorate.worker.outcomes import PAUSED, UnreportableError, failure
from quorate.worker.signatures import default_name, takes_context
from quorate.worker.tasks import check_options

T = TypeVar("T")
R = TypeVar("R")
Called = TypeVar("Called")

# The outcome of an item in plain values, which can leave a handler's process: the fields of
# `Completed` as a list, or those of `Failed` as a dict.
_Limit = tuple[int, bool | None]  # An item's `max_attempts`, and whether it then pauses.
PlainOutcome = list[Any] | dict[str, Any]

_ROWS = "*rows"  # The only argument of a batch. No parameter can have this name.
_LISTS = (list, Sequence, Collection, Iterable)
_UNTYPED = (Any, object, inspect.Parameter.empty)

log = logging.getLogger(__name__)


class Rows(list[Any]):
    """The data of a batch. A row has the data, `argument`, a `_Limit` and a `BatchItem`."""


class BatchHandler(Handler[[T], R], Generic[T, R, Called]):
    """A function that runs several tasks of one type at once. `submit` takes a single item."""

    batching: dict[str, Any]

    if TYPE_CHECKING:

        @property
        def __call__(self) -> Called: ...  # type: ignore[override]

    @cached_property
    def annotations(self) -> dict[str, Annotation]:
        """The annotated types of one item, and of its result as `return`."""
        if not self._evaluated:
            name = self.parameters[0].name
            lists = annotations_of(self.name, self.function, self.parameters)
            item = self._item_type(lists[name].declared, name)
            result = _without_exceptions(self._item_type(lists["return"].declared, "its result"))
            of_item = Annotation(item, owner=f"an item of {self.name!r}")
            of_result = Annotation(result, owner=f"a result of {self.name!r}", is_result=True)
            self._evaluated.update({name: of_item, "return": of_result})
        return self._evaluated

    @cached_property
    def _has_no_results(self) -> bool:
        returns = annotations_of(self.name, self.function, self.parameters)["return"]
        return returns.hint in (None, NoneType, inspect.Parameter.empty)

    @property
    def result_type(self) -> ResultType:
        return of_annotation(self.returns)

    def _serialize_argument(self, name: str, value: Any) -> Any:
        # `Annotation` does not check values whose hint is a JSON type, so it would accept a list.
        hint = self.annotations[name].hint
        if isinstance(value, list) and (get_origin(hint) or hint) in (str, int, float, bool, dict):
            raise TypeError(f"a task of {self.name} takes one item, not a list: submit each item")
        return super()._serialize_argument(name, value)

    def bind(self, payload: Any, argument: str | None = None) -> dict[str, Any]:
        if isinstance(payload, Rows):
            return {_ROWS: payload}
        return super().bind(payload, argument)

    def check(self, arguments: dict[str, Any]) -> None:
        if _ROWS not in arguments:
            super().check(arguments)

    def call(self, context: Context, arguments: dict[str, Any]) -> Any:
        """Call the function with the valid rows of `Rows`. Return a `PlainOutcome` for each row.

        Replays and tests of workflows pass a single item instead, and get its result.
        """
        name = self.parameters[0].name
        if _ROWS not in arguments:
            context.items = (BatchItem(*[getattr(context, field) for field in BatchItem._fields]),)
            return self._call_with(context, [self.read(arguments)[name]], self._single_result)
        row_failures: list[PlainOutcome | None] = []  # None for each valid row.
        values, items, attempt_limits = [], [], []
        for data, argument, attempts_max, pauses, *fields in arguments[_ROWS]:
            item, limit = BatchItem(*fields), (attempts_max, pauses)
            try:
                values.append(self.read(self.bind(data, argument))[name])
            except Exception as error:  # noqa: BLE001 - The user's class may raise any error.
                row_failures.append(self._failed(item, limit, error))
            else:
                row_failures.append(None)
                items.append(item)
                attempt_limits.append(limit)
        context.items, context._source = PairedItems(items, values), _NO_STEPS
        context.on_emit = context.on_progress = context.on_checkpoint = _refuse

        def finish(results: Sequence[Any]) -> list[PlainOutcome]:
            context.items = tuple(items)  # Middleware may read them, whatever became of the list.
            outcomes = map(self._outcome, items, attempt_limits, results)
            return [failed or next(outcomes) for failed in row_failures]

        return self._call_with(context, values, finish)

    def _call_with(
        self, context: Context, values: list[Any], finish: Callable[[Sequence[Any]], Any]
    ) -> Any:
        """Call the function, and pass its results to *finish*. If it is async, so is this."""
        if self.returns.is_encrypted:
            self._prepare_encryption()
        given = tuple(values)
        context_args = (context,) if self.has_context else ()
        args, kwargs = self.reading.as_call({self.parameters[0].name: values})
        # If no row was valid, the function is not called, and there is nothing to await.
        returned: Any = self.function(*context_args, *args, **kwargs) if given else []

        async def finish_async() -> Any:
            return finish(self._checked_results(await returned if given else [], given, values))

        is_async = self.is_async or isinstance(returned, CoroutineType)
        return (
            finish_async() if is_async else finish(self._checked_results(returned, given, values))
        )

    def _checked_results(
        self, returned: object, given: Sequence[Any], left: list[Any]
    ) -> Sequence[Any]:
        """One result for each *given* item. *left* is the function's list after the call."""
        count = len(given)
        if returned is None and self._has_no_results:
            return [None] * count
        rule = f"{self.name} must return a list with one result or exception for each item"
        if not isinstance(returned, list | tuple):
            raise found_mistake(f"{rule}, not {type(returned).__name__}")
        if len(returned) != count:
            raise found_mistake(f"{rule}: it got {count}, and returned {len(returned)}")
        moved = moved_positions(given, left)
        if len({id(returned[position]) for position in moved}) <= 1:  # No order could matter.
            return returned
        # This is returned, because raising it would also fail the items that were not moved.
        mistake = found_mistake(
            f"{self.name} has reordered its list, so this item's result may be that of another."
            " The item was processed. Keep the list in its order, and return the results in that"
            " order"
        )
        return [mistake if at in moved else result for at, result in enumerate(returned)]

    def _single_result(self, results: Sequence[Any]) -> Any:
        if isinstance(results[0], BaseException):
            raise results[0]
        if self.returns.is_encrypted:
            return self._encrypted(results[0])
        return marked(self.returns.result_form(results[0]), self.returns.unset_text(results[0]))

    def _outcome(self, item: BatchItem, limit: _Limit, result: Any) -> PlainOutcome:
        if isinstance(result, BaseException):
            return self._failed(item, limit, result)
        try:
            form = self.returns.encrypted(result) if self.returns.is_encrypted else result
            form, size = kept_result(form, self.returns, LARGE_BYTES_MAX)
            if self.returns.is_untyped and (secrets := run_secrets.get()).has_values:
                form, size = kept_encrypted(form, secrets, LARGE_BYTES_MAX)
            if item.parent is not None:  # No replay could get past a result that does not fit.
                self.result_type.read(form)
            unset = self.returns.unset_text(result)
        except Exception as error:  # noqa: BLE001 - The user's class may raise any error.
            return self._failed(item, limit, UnreportableError(error))
        return [form, size] if unset is None else [form, size, unset]

    def _failed(self, item: BatchItem, limit: _Limit, error: BaseException) -> PlainOutcome:
        """Log the failure of one item, and return its outcome."""
        failed, (attempts_max, pauses) = failure(error), limit
        task = f"task {item.task_id} of type {self.name}"
        if not failed.started:
            log.warning("%s could not be started: %s", task, failed.error)
        elif not failed.is_snooze:
            is_final = not failed.retry or item.attempt >= attempts_max
            attempt = item.attempt if is_final else f"{item.attempt} of {attempts_max}"
            what = f"{task} failed in attempt {attempt}"
            if pauses and failed.pauses(is_last_attempt=item.attempt >= attempts_max):
                what += PAUSED.format(item.task_id)
            log_failure(log, what, failed.error, None, is_final=is_final)
        return asdict(failed)

    def _item_type(self, hint: Any, what: str) -> Any:
        """The type of the elements of a list of the type *hint*."""
        if hint in (*_UNTYPED, None, NoneType) or isinstance(hint, str):
            return hint
        if (get_origin(hint) or hint) not in _LISTS:
            raise TypeError(
                f"{self.name} is a batch handler, so {what} must be annotated as a list, such as"
                f" list[str] or list[Encrypted[str]], not as {inspect.formatannotation(hint)}"
            )
        return next(iter(get_args(hint)), Any)


def _without_exceptions(hint: Any) -> Any:
    """Remove the exception classes from a union: `int | ValueError` becomes `int`."""
    kinds = get_args(hint) if get_origin(hint) in (Union, UnionType) else (hint,)
    kept = [t for t in kinds if not (inspect.isclass(t) and issubclass(t, BaseException))]
    return hint if len(kept) == len(kinds) else Union[tuple(kept) or None]  # noqa: UP007 - A value.


def _refuse(_value: object) -> NoReturn:
    raise found_mistake(
        "a batch handler runs many tasks: it has no steps, progress, checkpoint or output"
    )


class _NoSteps:
    """The `WorkflowSource` of a batch's context, which refuses all steps."""

    is_resumed = sorts_sets = False
    refused_effects = ()

    def open_workflow(self, context: Context) -> NoReturn:
        _refuse(context)

    def warn(self, text: str) -> None:
        """Drop the warning, because a batch has no single task to attach it to."""


_NO_STEPS = _NoSteps()

_Results = Sequence[R | BaseException]
_Async = Coroutine[Any, Any, R]


class BatchDecorator(Protocol):
    """The type of the decorator that `batch_task` returns."""

    @overload
    def __call__(
        self, function: Callable[[list[T]], _Results[R]], /
    ) -> BatchHandler[T, R, Callable[[list[T]], _Results[R]]]: ...
    @overload
    def __call__(
        self, function: Callable[[Context, list[T]], _Results[R]], /
    ) -> BatchHandler[T, R, Callable[[Context, list[T]], _Results[R]]]: ...
    @overload
    def __call__(
        self, function: Callable[[list[T]], _Async[_Results[R]]], /
    ) -> BatchHandler[T, R, Callable[[list[T]], _Async[_Results[R]]]]: ...
    @overload
    def __call__(
        self, function: Callable[[Context, list[T]], _Async[_Results[R]]], /
    ) -> BatchHandler[T, R, Callable[[Context, list[T]], _Async[_Results[R]]]]: ...
    @overload
    def __call__(
        self, function: Callable[[list[T]], None], /
    ) -> BatchHandler[T, None, Callable[[list[T]], None]]: ...
    @overload
    def __call__(
        self, function: Callable[[Context, list[T]], None], /
    ) -> BatchHandler[T, None, Callable[[Context, list[T]], None]]: ...
    @overload
    def __call__(
        self, function: Callable[[list[T]], _Async[None]], /
    ) -> BatchHandler[T, None, Callable[[list[T]], _Async[None]]]: ...
    @overload
    def __call__(
        self, function: Callable[[Context, list[T]], _Async[None]], /
    ) -> BatchHandler[T, None, Callable[[Context, list[T]], _Async[None]]]: ...


_OWN_OPTIONS = (
    "size", "wait", "per_tenant", "process", "new_thread", "keep_thread", "former_names",
    "require_encryption",
)  # fmt: skip


def batch_task(
    name: str | None = None,
    *,
    size: int = 100,
    wait: Duration = 0.1,
    per_tenant: bool = False,
    process: bool = False,
    new_thread: bool = False,
    keep_thread: bool = False,
    former_names: Sequence[str] = (),
    require_encryption: bool | None = None,
    **options: Unpack[TaskOptions],
) -> BatchDecorator:
    """Make a function the handler for lists of tasks of type *name*, by default `module.function`.

    Callers submit single items. The function takes a list of them, optionally after a `Context`,
    and uses one slot. It returns a list with a result or an exception for each item, or None. If it
    raises, the items are retried in batches of half the size, and lose no attempt. After `GiveUp`,
    or with `max_attempts=1`, they fail instead.

    Args:
        name: the task type.
        size: the most items in one call, up to 1,000.
        wait: how many seconds an item waits for its batch to fill.
        per_tenant: whether all items of a call must have the same `tenant`.
        process: whether a synchronous function runs in a separate process.
        new_thread: as in `task`.
        keep_thread: as in `task`.
        former_names: earlier names of the type, whose tasks the handler also runs.
        require_encryption: as in `task`.
        **options: as in `task`. They apply to each item.

    Raises:
        TypeError, ValueError: the function or the options do not suit a batch.

    Examples:
        ```python
        @batch_task(size=100, wait=0.5)
        def count_words(texts: list[str]) -> list[int]:
            return [len(text.split()) for text in texts]

        handle = count_words.submit("one item")
        ```
    """
    if not isinstance(name, str | None):
        raise TypeError("@batch_task needs parentheses: write @batch_task(size=100)")
    check_options("@batch_task", options, _OWN_OPTIONS)
    batching = _batching_of(size, in_seconds(wait), per_tenant, in_seconds(options.get("ttl")))

    def decorate(function: Callable[..., Any]) -> Any:
        type_ = default_name(function) if name is None else name
        signature = signature_of(function)
        has_context = len(signature.parameters) > 1 and takes_context(signature)
        handler: BatchHandler[Any, Any, Any] = BatchHandler(
            type_,
            function,
            cast("SubmitOptions", options),
            in_process=process,
            new_thread=new_thread,
            keep_thread=keep_thread,
            has_context=has_context,
            former_names=former_names,
            require_encryption=require_encryption,
        )
        if [parameter.default for parameter in handler.parameters] != [inspect.Parameter.empty]:
            raise TypeError(
                f"the batch handler of {type_!r} must take one list without a default, optionally"
                " after `context`: put the values of an item into a dataclass"
            )
        for hint, what in (
            (handler.parameters[0].annotation, handler.parameters[0].name),
            (signature.return_annotation, "its result"),
        ):
            if inspect.isclass(hint):  # Other annotations are checked when they are evaluated.
                handler._item_type(hint, what)
        handler.batching = batching
        return handler

    return decorate


def _batching_of(size: object, wait: object, per_tenant: object, ttl: object) -> dict[str, Any]:
    if type(size) is not int or not 1 <= size <= BATCH_SIZE_MAX:
        raise ValueError(f"size must be an integer from 1 to {BATCH_SIZE_MAX:,}, not {size!r}")
    if not isinstance(wait, int | float) or not 0 <= wait <= BATCH_WAIT_SECONDS_MAX:
        raise ValueError(f"wait must be 0 to {BATCH_WAIT_SECONDS_MAX:,} seconds, not {wait!r}")
    if not isinstance(per_tenant, bool):
        raise TypeError(f"per_tenant must be True or False, not {per_tenant!r}")
    if isinstance(ttl, int | float) and ttl <= wait:
        raise ValueError(f"wait={wait:g} must be less than ttl={ttl:g}, after which items expire")
    return {"size": size, "wait": round(float(wait), 3), "per_tenant": per_tenant}
