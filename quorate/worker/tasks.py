"""The `@task` decorator, and the options of the handlers that it makes. It does no I/O."""

from __future__ import annotations

import inspect
from collections.abc import Callable, Coroutine, Mapping, Sequence
from typing import TYPE_CHECKING, Any, Literal, ParamSpec, Protocol, TypeVar, Unpack, cast, overload

from quorate.base.values.constants import DEFAULT_QUEUE
from quorate.client.declarations import name_of
from quorate.client.other_options import our_options
from quorate.client.submissions import SubmitOptions, TaskOptions, requested
from quorate.conversion.annotations import short_repr, signature_of
from quorate.conversion.reports import Report
from quorate.runtime.mistakes import suggestion
from quorate.worker.context import Context
from quorate.worker.handler import Handler, MatchSteps
from quorate.worker.outcome_options import RetryOn
from quorate.worker.signatures import (
    check_definition,
    check_dependencies,
    check_wrapping_object,
    default_name,
    takes_context,
)
from quorate.worker.typed_handlers import (
    AsyncHandler,
    AsyncHandlerWithoutContext,
    PlainHandler,
    PlainHandlerWithoutContext,
)

if TYPE_CHECKING:
    from quorate.client.sendable import Sendable
    from quorate.worker.typed_handlers import OpenHandler


P = ParamSpec("P")
All = ParamSpec("All")
R_co = TypeVar("R_co", covariant=True)
Result = TypeVar("Result", bound="Sendable")

# mypy takes this name for true. It needs no overloads with `TakesAnything`, because it gives `Any`
# if the first parameter has no type. They would only obscure its errors, which cite the first one.
MYPY = False

_DECORATOR_OPTIONS = (
    "context", "process", "new_thread", "keep_thread", "match_steps", "former_names",
    "renamed_steps", "output",
    "progress", "checkpoint", "require_encryption", "retry_on", "ignore_result",
)  # fmt: skip


class TakesContext(Protocol[All, P, R_co]):
    """A function with the parameters `All`, which are the context and then `P`.

    `Callable[Concatenate[Context, P], R]` would mean the same. But such a function also matches the
    overloads for handlers without a context. If one of its annotations contains `Any`, mypy takes
    the first match only if all matches give the function the same type. `All` ensures that.
    """

    @overload
    def __call__(self, context: Context, /, *args: P.args, **kwargs: P.kwargs) -> R_co: ...
    @overload
    def __call__(self, *args: All.args, **kwargs: All.kwargs) -> R_co: ...


class TakesAnything(Protocol[All, P, R_co]):
    """Like `TakesContext`, if the first parameter has no annotation, or `Any` or `object`."""

    @overload
    def __call__(self, first: object, /, *args: P.args, **kwargs: P.kwargs) -> R_co: ...
    @overload
    def __call__(self, *args: All.args, **kwargs: All.kwargs) -> R_co: ...


class Decorator(Protocol):
    """The type of the decorator that `task` returns."""

    if not MYPY:

        @overload
        def __call__(
            self, function: TakesAnything[All, P, Result], /
        ) -> OpenHandler[All, P, Result, Result]: ...
        @overload
        def __call__(
            self, function: TakesAnything[All, P, Coroutine[Any, Any, Result]], /
        ) -> OpenHandler[All, P, Result, Coroutine[Any, Any, Result]]: ...

    @overload
    def __call__(self, function: TakesContext[All, P, Result], /) -> PlainHandler[P, Result]: ...
    @overload
    def __call__(
        self, function: TakesContext[All, P, Coroutine[Any, Any, Result]], /
    ) -> AsyncHandler[P, Result]: ...
    @overload
    def __call__(
        self, function: Callable[P, Result], /
    ) -> PlainHandlerWithoutContext[P, Result]: ...
    @overload
    def __call__(
        self, function: Callable[P, Coroutine[Any, Any, Result]], /
    ) -> AsyncHandlerWithoutContext[P, Result]: ...


class DecoratorWithoutContext(Protocol):
    """The type of the decorator that `task(context=False)` returns."""

    @overload
    def __call__(
        self, function: Callable[P, Result], /
    ) -> PlainHandlerWithoutContext[P, Result]: ...
    @overload
    def __call__(
        self, function: Callable[P, Coroutine[Any, Any, Result]], /
    ) -> AsyncHandlerWithoutContext[P, Result]: ...


class DecoratorWithoutResult(Protocol):
    """The type of the decorator that `task(ignore_result=True)` returns."""

    @overload
    def __call__(self, function: TakesContext[All, P, object], /) -> Handler[P, None]: ...
    @overload
    def __call__(self, function: Callable[P, object], /) -> Handler[P, None]: ...


if not MYPY:

    @overload
    def task(function: TakesAnything[All, P, Result], /) -> OpenHandler[All, P, Result, Result]: ...
    @overload
    def task(
        function: TakesAnything[All, P, Coroutine[Any, Any, Result]], /
    ) -> OpenHandler[All, P, Result, Coroutine[Any, Any, Result]]: ...


@overload
def task(function: TakesContext[All, P, Result], /) -> PlainHandler[P, Result]: ...
@overload
def task(
    function: TakesContext[All, P, Coroutine[Any, Any, Result]], /
) -> AsyncHandler[P, Result]: ...
@overload
def task(function: Callable[P, Result], /) -> PlainHandlerWithoutContext[P, Result]: ...
@overload
def task(
    function: Callable[P, Coroutine[Any, Any, Result]], /
) -> AsyncHandlerWithoutContext[P, Result]: ...
@overload
def task(  # type: ignore[overload-overlap]  # The first match counts.
    name: str | None = None,
    *,
    context: bool | None = None,
    process: bool = False,
    new_thread: bool = False,
    keep_thread: bool = False,
    match_steps: MatchSteps | None = None,
    former_names: Sequence[str] = (),
    renamed_steps: Mapping[str, str | None] | None = None,
    output: object = None,
    progress: object = None,
    checkpoint: object = None,
    require_encryption: bool | None = None,
    retry_on: RetryOn | None = None,
    ignore_result: Literal[True],
    **options: Unpack[TaskOptions],
) -> DecoratorWithoutResult: ...
@overload
def task(  # type: ignore[overload-overlap]  # The first match counts.
    name: str | None = None,
    *,
    context: Literal[False],
    process: bool = False,
    new_thread: bool = False,
    keep_thread: bool = False,
    match_steps: MatchSteps | None = None,
    former_names: Sequence[str] = (),
    renamed_steps: Mapping[str, str | None] | None = None,
    output: object = None,
    progress: object = None,
    checkpoint: object = None,
    require_encryption: bool | None = None,
    retry_on: RetryOn | None = None,
    ignore_result: bool = False,
    **options: Unpack[TaskOptions],
) -> DecoratorWithoutContext: ...
@overload
def task(
    name: str | None = None,
    *,
    context: bool | None = None,
    process: bool = False,
    new_thread: bool = False,
    keep_thread: bool = False,
    match_steps: MatchSteps | None = None,
    former_names: Sequence[str] = (),
    renamed_steps: Mapping[str, str | None] | None = None,
    output: object = None,
    progress: object = None,
    checkpoint: object = None,
    require_encryption: bool | None = None,
    retry_on: RetryOn | None = None,
    ignore_result: bool = False,
    **options: Unpack[TaskOptions],
) -> Decorator: ...
def task(
    name: str | Callable[..., Any] | None = None,
    *,
    context: bool | None = None,
    process: bool = False,
    new_thread: bool = False,
    keep_thread: bool = False,
    match_steps: MatchSteps | None = None,
    former_names: Sequence[str] = (),
    renamed_steps: Mapping[str, str | None] | None = None,
    output: object = None,
    progress: object = None,
    checkpoint: object = None,
    require_encryption: bool | None = None,
    retry_on: RetryOn | None = None,
    ignore_result: bool = False,
    **options: Unpack[TaskOptions],
) -> Any:
    """Make a function the handler for tasks of one type.

    An `async def` handler runs on the worker's event loop, and any other on a thread.

    Args:
        name: the name of the task type; by default `module.function`.
        context: whether the function's first parameter gets the `Context`. By default, it does if
            it is annotated so, or is called `context`, `ctx`, `_`, `_context` or `_ctx`.
        process: run a synchronous function in a separate process.
        new_thread: give each run of a synchronous function a new thread. Use it if the function
            leaves state that the operating system or a C library keeps for each thread.
        keep_thread: reuse a thread even if a run has left thread-local state on it, as a compiled
            model does. Later runs of the same type and tenant then see that state.
        match_steps: by default, a replay matches the steps of one name by number, and stops if
            their inputs differ. This makes it go by the "inputs" alone, or by the "number" alone.
        former_names: other task types that the handler also runs.
        renamed_steps: maps the former names of its steps to today's, so that a replay finds what
            earlier code has saved.
        output: the type of the values for `Context.emit`, such as `Encrypted[str]`. They are
            converted as arguments are, and `Handle.output` yields that type.
        progress: the same for `Context.progress`, and the field `last_progress` in a handle's task.
        checkpoint: the same for `Context.checkpoint`, `restart` and `last_checkpoint`.
        require_encryption: once it is applied, nodes reject a task of this type if an
            `Encrypted` parameter has a value in plaintext. False allows that.
        retry_on: the exception class, or several, after which the task is retried. Any other
            exception of the function fails the task at once. By default, all are retried.
        ignore_result: store None, whatever the function returns.
        **options: defaults for submissions (`TaskOptions`), such as `queue` and `max_attempts`.

    Raises:
        TypeError, ValueError: an argument is unknown or invalid, or does not suit the function.

    Examples:
        ```python
        @task(queue="mail", max_attempts=10, timeout=30)
        def send_welcome(address: str) -> str:
            return f"sent to {address}"
        ```
    """
    decorated, name = (name, None) if callable(name) else (None, name)
    if not isinstance(name, str | None):
        raise TypeError(f"@task takes a function or the name of a task type, not {name!r}")
    owner = "@task" if name is None else f"task type {name!r}"
    check_options(owner, options, _DECORATOR_OPTIONS)
    hints = _report_hints(owner, {"output": output, "progress": progress, "checkpoint": checkpoint})

    def decorate(function: Callable[..., Any]) -> Any:
        check_wrapping_object(function)
        type_ = default_name(function) if name is None else name
        check_dependencies(type_, function)
        if context is None:
            check_definition(type_, function)
        has_context = takes_context(signature_of(function)) if context is None else context
        return _class_for(function, has_context=has_context)(
            type_,
            function,
            cast("SubmitOptions", options),
            in_process=process,
            new_thread=new_thread,
            keep_thread=keep_thread,
            has_context=context,
            match_steps=match_steps,
            former_names=former_names,
            renamed_steps=renamed_steps,
            report_hints=hints,
            require_encryption=require_encryption,
            retry_on=retry_on,
            ignore_result=ignore_result,
        )

    return decorate if decorated is None else decorate(decorated)


def queues_of(handlers: Mapping[str, Handler[..., Any]]) -> tuple[str, ...]:
    """Return the default queue and all queues that the handlers name."""
    named = (handler.options.get("queue", DEFAULT_QUEUE) for handler in handlers.values())
    return tuple(sorted({DEFAULT_QUEUE, *map(name_of, named)}))


def options_of(handlers: Mapping[str, Handler[..., Any]]) -> dict[str, dict[str, Any]]:
    """Map each task type to its options. Options for a single task, such as `id`, are left out."""
    shared = TaskOptions.__annotations__.keys()
    options = {}
    for type_, handler in handlers.items():
        of_type = requested({k: v for k, v in handler.options.items() if k in shared})
        aliases = [name for name in (handler.name, *handler.former_names) if name != type_]
        others = {"batch": handler.batching, "aliases": aliases}
        options[type_] = of_type | {name: value for name, value in others.items() if value}
    return options


def check_options(owner: str, options: Mapping[str, object], extra_names: Sequence[str]) -> None:
    """Raise `TypeError` for unknown options. *extra_names* are the decorator's, for hints."""
    if unknown := sorted(options.keys() - TaskOptions.__annotations__.keys()):
        advice = _advice_for_options(unknown, extra_names)
        raise TypeError(f"unknown options for {owner}: {', '.join(unknown)}{advice}")


def _class_for(function: Callable[..., Any], *, has_context: bool) -> type[Handler[..., Any]]:
    if inspect.iscoroutinefunction(function):
        return AsyncHandler if has_context else AsyncHandlerWithoutContext
    return PlainHandler if has_context else PlainHandlerWithoutContext


def _report_hints(owner: str, declared: Mapping[Report, object]) -> dict[Report, object]:
    hints = {kind: hint for kind, hint in declared.items() if hint is not None}
    for kind, hint in hints.items():
        if isinstance(hint, int | float | list | tuple | dict):
            raise TypeError(
                f"{kind} of {owner} must be a type, such as str, not {short_repr(hint)}"
            )
    return hints


def _advice_for_options(unknown: list[str], extra_names: Sequence[str]) -> str:
    if {"bind", "pass_context", "takes_context"}.intersection(unknown):
        return (
            ". Instead, make `context: Context` the first parameter: it has `task_id` and"
            f" `attempt`. To retry, raise `Retry`{our_options(unknown)}"
        )
    if any(name.startswith("batch") or name in ("size", "wait") for name in unknown):
        return ". For batches, write @batch_task(size=…, wait=…)"
    if single := [name for name in unknown if name in SubmitOptions.__annotations__]:
        return f". {single[0]!r} is an option of a single task: set it with `using({single[0]}=…)`"
    return our_options(unknown) or suggestion(unknown, [*TaskOptions.__annotations__, *extra_names])
