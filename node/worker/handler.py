"""`Handler`: converts between the arguments of a function and the data of its tasks.

A handler is a function, and calling it only runs that function. Only `submit` and `asubmit` do I/O.
"""

from __future__ import annotations

import inspect
from collections.abc import Callable, Coroutine, Mapping, Sequence
from contextvars import ContextVar
from copy import copy
from functools import cached_property, partial, update_wrapper
from types import CoroutineType, NoneType, UnionType
from typing import (
    TYPE_CHECKING,
    Any,
    Generic,
    Literal,
    ParamSpec,
    Self,
    TypeVar,
    Union,
    Unpack,
    get_args,
    get_origin,
)

from quorate.cluster.errors import EncryptionError
from quorate.gateway.client.mistakes import suggestion
from quorate.gateway.client.submissions import (
    ALL_ARGUMENTS,
    Submission,
    SubmitOptions,
    warn_of_unknown,
    without_none,
)
from quorate.gateway.conversion.annotations import Annotation, Misfit, annotations_of, signature_of
from quorate.gateway.conversion.encryption.envelopes import (
    ARGUMENT,
    has_envelope,
    is_envelope,
    is_marked,
    unmarked,
)
from quorate.gateway.conversion.encryption.keys import first_key
from quorate.gateway.conversion.reports import UNDECLARED, Report, ReportTypes
from quorate.gateway.conversion.results import ResultType, of_function
from quorate.gateway.conversion.scrubbing import remember
from quorate.gateway.conversion.sorted_sets import with_sorted_sets
from quorate.node.worker.context import Context, GiveUp, NotStarted, as_current
from quorate.node.worker.inbox import Inbox
from quorate.node.worker.kept_values import kept
from quorate.node.worker.renames import checked_steps, checked_types
from quorate.node.worker.signatures import (
    data_parameters,
    main_parameter,
)

if TYPE_CHECKING:
    from quorate.gateway.client.blocking import BlockingHandle
    from quorate.gateway.client.handles import Handle
    from quorate.node.worker.schedules import HandlerSchedule


P = ParamSpec("P")
R = TypeVar("R")
MatchSteps = Literal["inputs", "number"]

_NO_OBJECTS = (NoneType, str, bytes, int, float, list, tuple, set, frozenset)
_OPEN = (Any, object, inspect.Parameter.empty)

# While a command imports a program, this list gets each new handler, wherever the program keeps it.
new_handlers: ContextVar[list[Handler[..., Any]]] = ContextVar("new_handlers")


class Handler(Generic[P, R]):
    """A function that runs tasks of one type. Calling the handler only calls the function.

    If the function has one parameter besides the context, that parameter gets the task's data
    unchanged. If it has several, the members of an object are passed by name. Other data goes to
    the *main* parameter, so that a new parameter with a default does not change its meaning.
    """

    batching: dict[str, Any] | None = None  # For a batch handler: `size`, `wait` and `per_tenant`.

    def __init__(
        self,
        name: str,
        function: Callable[..., Any],
        options: SubmitOptions,
        *,
        in_process: bool = False,
        new_thread: bool = False,
        has_context: bool = True,
        match_steps: MatchSteps | None = None,
        former_names: Sequence[str] = (),
        renamed_steps: Mapping[str, str] | None = None,
        report_hints: Mapping[Report, Any] | None = None,
        require_encryption: bool = False,
    ) -> None:
        if match_steps not in (None, *get_args(MatchSteps)):
            raise ValueError(
                f"match_steps of {name!r} must be 'inputs' or 'number', not {match_steps!r}"
            )
        self.match_steps = match_steps
        self.former_names = checked_types(name, former_names)
        self.renamed_steps = checked_steps(name, renamed_steps)  # From former names to today's.
        self._report_hints = report_hints
        self.require_encryption = require_encryption
        self.name = name
        self.function = function
        self.options: Any = without_none(options)  # Defaults for submissions of this type.
        self._declared_options = self.options
        self.is_async = inspect.iscoroutinefunction(function)
        self.in_process = in_process
        self.new_thread = new_thread
        self.has_context = has_context  # Whether the first parameter gets the context.
        self.schedules: tuple[HandlerSchedule, ...] = ()
        if in_process:
            _check_for_process(self)
        if new_thread and (in_process or self.is_async):
            raise TypeError(
                f"the handler of {name!r} does not run on a thread: new_thread=True needs a plain"
                " function without process=True"
            )
        self.parameters = data_parameters(name, signature_of(function), has_context=has_context)
        self._signature = inspect.Signature(self.parameters)
        self._named = inspect.Signature(self._by_name())
        self._names = {each.name for each in self.parameters}
        self._positional = [each.name for each in self.parameters if each.kind != each.KEYWORD_ONLY]
        self._required = {each.name for each in self.parameters if each.default is each.empty}
        self._main = main_parameter(self.parameters)
        update_wrapper(self, function)
        new_handlers.get([]).append(self)
        self._evaluated: dict[str, Annotation] = {}  # The copies that `using` makes share it.

    def __call__(self, /, *args: Any, **kwargs: Any) -> Any:
        # The context may be passed as `context=`, whatever the function calls it.
        if self.has_context and not args and "context" in kwargs.keys() - self._names:
            args = (kwargs.pop("context"),)
        if not (args and isinstance(args[0], Context)):
            return self.function(*args, **kwargs)
        if self._report_hints:
            self._report_through(args[0])
        return as_current(args[0], partial(self.function, *args, **kwargs))

    def _report_through(self, context: Context) -> None:
        """A test's context gets the handler's types. That of another handler keeps its own."""
        if context._secrets is None and context._reports is UNDECLARED:
            context._reports = self.reports
        elif kinds := self.reports.not_encrypted_by(context._reports):
            raise TypeError(
                f"the {kinds[0]} of {self.name} is Encrypted, but that of the handler which calls"
                f" it is not: declare {kinds[0]}=… there too, or run it as a child"
            )

    def __repr__(self) -> str:
        return f"<handler of {self.name!r}>"

    def using(self, **options: Unpack[SubmitOptions]) -> Self:
        """Return a copy of the handler with other options: `resize.using(priority="high")`.

        An unknown option causes a warning here, and `InvalidRequest` when a task is submitted.

        Args:
            **options: the `SubmitOptions` that replace those of `@task`. None replaces nothing.

        Examples:
            ```python
            greet.using(delay=60, tenant="acme").submit("Ann")

            for name in ("B", "Bo", "Bob"):  # One task runs, with the last name.
                greet.using(debounce=30, unique_key="visitor-7").submit(name)
            ```
        """
        warn_of_unknown(self.name, options)
        other = copy(self)
        other.options = self._declared_options | without_none({**self.options, **options})
        other.schedules = ()
        return other

    def submit(self, /, *args: P.args, **kwargs: P.kwargs) -> BlockingHandle[R]:
        """Submit a task with these arguments to the default cluster, and wait until it is stored.

        It raises as `Client.submit` does. In async code, use `asubmit`.

        Args:
            *args: the handler's arguments, without the context.
            **kwargs: its arguments by name. Set the task's options with `using`.

        Examples:
            ```python
            handle = greet.using(priority="high").submit("World")
            print(handle.result(timeout=60))
            ```
        """
        from quorate.gateway.client import default_client  # noqa: PLC0415 - It loads aiohttp.

        return default_client.blocking_client.submit(self, *args, **kwargs)

    async def asubmit(self, /, *args: P.args, **kwargs: P.kwargs) -> Handle[R]:
        """Submit a task as `submit` does, without blocking the event loop.

        Args:
            *args: the handler's arguments, without the context.
            **kwargs: its arguments by name. Set the task's options with `using`.
        """
        from quorate.gateway.client import default_client  # noqa: PLC0415 - It loads aiohttp.

        return await default_client.client.submit(self, *args, **kwargs)

    def inbox(self, /, *args: P.args, **kwargs: P.kwargs) -> Inbox[R]:
        """Return the inbox of the task with these arguments. A message starts it if there is none.

        Args:
            *args: the handler's arguments, without the context.
            **kwargs: its arguments by name. Set the task's options with `using`.

        Examples:
            ```python
            handle = greet.inbox("Ann").send("message", "Hello")
            ```
        """
        return Inbox(self.submission(*args, **kwargs))

    def submission(self, /, *args: P.args, **kwargs: P.kwargs) -> Submission[R]:
        """Return the submission of a task that calls the handler with these arguments.

        Args:
            *args: the handler's arguments, without the context.
            **kwargs: its arguments by name. Set the task's options with `using`.

        Raises:
            TypeError: the arguments do not match the parameters or their annotations.
        """
        submission: Submission[R] = Submission(self.name, self.encode(*args, **kwargs))
        submission.options = self.options.copy()  # `using` has warned of unknown ones.
        is_single = len(self.parameters) == 1 and (args or kwargs or self._sends_default)
        submission.argument = self.parameters[0].name if is_single else ALL_ARGUMENTS
        if self.takes_encrypted and has_envelope(submission.data):
            members: Any = {submission.argument: submission.data} if is_single else submission.data
            submission.data = {**members, ARGUMENT: submission.argument}
            submission.argument = ALL_ARGUMENTS
        submission.returns, submission.reports = self.returns, self.reports
        return submission

    @property
    def returns(self) -> Annotation:
        """The annotated type of the result."""
        return self.annotations["return"]

    @property
    def result_type(self) -> ResultType:
        """The type of the result, as a workflow reads it."""
        return of_function(self.function)

    @cached_property
    def annotations(self) -> dict[str, Annotation]:
        """The annotated type of each parameter that gets data, and of the result as `return`.

        The annotations are evaluated on first use, because the handler's module is still being
        imported when `@task` runs.
        """
        if not self._evaluated:
            self._evaluated.update(annotations_of(self.name, self.function, self.parameters))
        return self._evaluated

    @cached_property
    def reports(self) -> ReportTypes:
        """The declared types of the output, the progress and the checkpoint."""
        hints = self._report_hints
        return ReportTypes.of(self.name, self.function, hints) if hints else UNDECLARED

    @cached_property
    def takes_encrypted(self) -> bool:
        """Whether a parameter, or a part of one, is `Encrypted`."""
        return any(self.annotations[name].is_encrypted for name in self._names)

    def encode(self, /, *args: P.args, **kwargs: P.kwargs) -> Any:
        """Convert a call's arguments to the task's data. `bind` and `read` convert it back.

        Raises:
            TypeError: the arguments do not match the parameters or their annotations.
        """
        is_single = len(self.parameters) == 1
        if is_single and len(args) == 1 and not kwargs:
            return self._written(self.parameters[0].name, args[0])
        if args and not kwargs and len(args) == len(self._positional) == len(self.parameters):
            # This case and the one above are the most common. They avoid `Signature.bind`, which
            # takes five times as long.
            names = self._positional
            return {name: self._written(name, args[at]) for at, name in enumerate(names)}
        try:
            bound = self._signature.bind(*args, **kwargs)
        except TypeError as error:
            raise TypeError(f"{self.name}: {error}{self._hint_at_mistake(args, kwargs)}") from None
        if is_single and not bound.arguments and self._sends_default:
            bound.apply_defaults()
        data = {name: self._written(name, value) for name, value in bound.arguments.items()}
        return data[self.parameters[0].name] if is_single and data else data or None

    def bind(self, payload: Any, argument: str | None = None) -> dict[str, Any]:
        """Convert a task's data to the handler's arguments, by name.

        *argument* is the name of the parameter that the data is for, or `ALL_ARGUMENTS`. It comes
        from the submitting program, whose version of the handler may have other parameters.

        Raises:
            NotStarted: the data does not match the parameters of this version.
        """
        if argument not in (ALL_ARGUMENTS, None) or not is_marked(payload):
            return self._bind(payload, argument)
        arguments = self._bind(*unmarked(payload))
        for name, value in arguments.items():
            if not self.annotations[name].is_encrypted and has_envelope(value):
                raise NotStarted(f"{self.name}: {name} is encrypted, but not annotated Encrypted")
        return arguments

    def _bind(self, payload: Any, argument: str | None) -> dict[str, Any]:
        if len(self.parameters) == 1:
            if argument == ALL_ARGUMENTS and not self._takes_whole(payload):
                return self._bind_members(payload)
            if payload is None and argument is None and not self._required:
                return {}  # The task has no data, so the parameter keeps its default.
            return {self.parameters[0].name: payload}
        if argument in self._names:
            return self._bind_members({argument: payload})
        if self._main is not None and self._is_for_main(self._main, payload, argument):
            return {self._main: payload}
        return self._bind_members(payload)

    @cached_property
    def object_parameter(self) -> str | None:
        """The parameter that may get a whole object whose members name no parameter."""
        if self._main is None or len(self.parameters) == 1:
            return self._main
        hint = self.annotations[self._main].hint
        return self._main if self._required and hint not in _OPEN and may_be_object(hint) else None

    def read(self, arguments: dict[str, Any]) -> dict[str, Any]:
        """Convert the arguments that `bind` returned to their annotated types.

        Raises:
            NotStarted: an argument does not fit its annotation.
        """
        converted = {}
        for name, value in arguments.items():
            try:
                converted[name] = self.annotations[name].read(value)
            except Misfit as error:
                raise NotStarted(f"{self.name}: {name} {error}") from error.__cause__
            except EncryptionError as error:
                raise NotStarted(f"{self.name}: {name} cannot be decrypted: {error}") from None
        return converted

    def read_checkpoint(self, value: Any) -> Any:
        """Convert a stored checkpoint to its declared type.

        Raises:
            NotStarted: it does not fit.
        """
        try:
            return self.reports.read("checkpoint", value)
        except Misfit as error:
            raise NotStarted(f"{self.name}: the checkpoint {error}") from error.__cause__
        except EncryptionError as error:
            raise NotStarted(f"{self.name}: the checkpoint cannot be decrypted: {error}") from None

    def call(self, context: Context, arguments: dict[str, Any]) -> Any:
        """Convert the arguments that `bind` returned, and call the function as a worker does.

        The function gets *context* only if it takes one. An async function returns its coroutine.

        Raises:
            NotStarted: an argument does not fit its annotation.
        """
        converted = self.read(arguments)
        function = self._encrypting if self.annotations["return"].is_encrypted else self.function
        if self._report_hints or context.last_checkpoint is not None:
            self._prepare_reports(context)
        if not self.has_context:
            return function(**converted)
        if self._has_sets and (context._source is None or context._source.sorts_sets):
            with_sorted_sets(converted)
        return function(context, **converted)

    def _prepare_reports(self, context: Context) -> None:
        context._reports = reports = self.reports
        if reports.encrypted:
            self._prepare_encryption(min(reports.encrypted))
        checkpoint = self.read_checkpoint(context.last_checkpoint)
        declared = reports.annotations.get("checkpoint")
        has_sets = declared is not None and declared.has_sets
        context.last_checkpoint = with_sorted_sets(checkpoint) if has_sets else checkpoint

    def _encrypting(self, /, *args: Any, **kwargs: Any) -> Any:
        self._prepare_encryption()
        return self._encrypted(self.function(*args, **kwargs))

    def _prepare_encryption(self, what: str = "result") -> None:
        try:
            first_key()
        except EncryptionError as error:
            raise NotStarted(f"{self.name}: the {what} cannot be encrypted: {error}") from None
        remember(None)  # The function's local variables will have the value.

    def _encrypted(self, result: Any) -> Any:
        if isinstance(result, CoroutineType):
            return self._encrypted_later(result)
        try:
            return self.returns.encrypted(result)
        except Exception as error:  # noqa: BLE001 - The user's class may raise any error.
            raise GiveUp(f"the result cannot be reported: {error}") from None

    async def _encrypted_later(self, work: Coroutine[Any, Any, Any]) -> Any:
        return self._encrypted(await work)

    @cached_property
    def _has_sets(self) -> bool:
        return any(self.annotations[name].has_sets for name in self._names)

    def check(self, arguments: dict[str, Any]) -> None:
        """Check that the function accepts these arguments.

        Raises:
            NotStarted: the function does not accept them.
        """
        if self._required <= arguments.keys() <= self._names:
            return
        try:  # `bind` is much slower than the check above, but its error says what is wrong.
            self._named.bind(**arguments)
        except TypeError as error:
            raise NotStarted(f"{self.name}: {error}") from None

    def _hint_at_mistake(self, args: tuple[object, ...], named: Mapping[str, object]) -> str:
        """Return a hint if the caller passed an option, or a value for the context's parameter."""
        known = SubmitOptions.__annotations__.keys() - self._names
        if options := [name for name in named if name in known]:
            example = f"{self.function.__name__}.using({options[0]}=…)"
            return f". {options[0]!r} is an option of the submission: submit `{example}` instead"
        first = next(iter(signature_of(self.function).parameters), None)
        if self.has_context and (len(args) == len(self._positional) + 1 or first in named):
            return f". {first!r} gets the context: if it is for data, write @task(context=False)"
        unknown = named.keys() - self._names
        if meant := suggestion(unknown, self._names):
            return meant
        if meant := suggestion(unknown, known):
            return f"{meant} Set options with `{self.function.__name__}.using(…)`"
        return ""

    def _written(self, name: str, value: Any) -> Any:
        try:
            return self.annotations[name].write(value)
        except Misfit as error:
            raise TypeError(f"{self.name}: {name} {error}") from error
        except (TypeError, ValueError, OverflowError) as error:
            raise TypeError(f"{self.name}: {name} cannot be sent: {error}") from error

    def _bind_members(self, payload: Any) -> dict[str, Any]:
        members = {} if payload is None else payload
        if not isinstance(members, dict):
            found = type(payload).__name__
            if not self.parameters:
                takes = f"{self.name} takes no data"
                if self.has_context:
                    first = next(iter(signature_of(self.function).parameters))
                    takes += f", because {first!r} gets the context"
                raise NotStarted(f"{takes}; the task has data of the type {found}")
            names = ", ".join(parameter.name for parameter in self.parameters)
            raise NotStarted(f"{self.name} takes an object with {names}, not {found}")
        # Members are passed by name, never by position, because their order has no meaning.
        self.check(members)
        return dict(members)

    @cached_property
    def _sends_default(self) -> bool:
        """Whether the only parameter's default is data, and no marker that the worker replaces.

        Data is sent, because idempotency keys and `unique` compare it with that of earlier tasks.
        """
        (parameter,) = self.parameters
        try:
            kept(self._written(parameter.name, parameter.default))
        except (TypeError, ValueError, OverflowError):
            return False
        return True

    def _is_for_main(self, main: str, payload: Any, argument: str | None) -> bool:
        """Whether the data is one value, although the handler has several parameters."""
        if isinstance(payload, dict) and not is_envelope(payload):
            # An object that only wraps another one is probably for a parameter that was renamed.
            is_wrapper = len(payload) == 1 and isinstance(next(iter(payload.values())), dict)
            return (
                self._names.isdisjoint(payload) and not is_wrapper and bool(self.object_parameter)
            )
        if argument == ALL_ARGUMENTS:
            return False
        hint = self.annotations[main].hint
        if payload is None:
            return bool(self._required) and NoneType in get_args(hint)
        # Such a list is meant as arguments by position, and `read` would let it pass.
        return not (isinstance(payload, list) and hint in (str, int, float, bool))

    def _takes_whole(self, payload: Any) -> bool:
        """Whether to pass the whole data object to the handler's single parameter.

        Normally the parameter gets only the member of the same name. It gets the whole object if
        the handler has changed: the submitter's version had one parameter for each member, and this
        version has one parameter for the whole object.
        """
        (parameter,) = self.parameters
        if not payload or parameter.name in payload:
            return False
        return may_be_object(self.annotations[parameter.name].hint)

    def _by_name(self) -> list[inspect.Parameter]:
        keyword_only = inspect.Parameter.KEYWORD_ONLY
        return [parameter.replace(kind=keyword_only) for parameter in self.parameters]


class AsyncHandler(Handler[P, R]):
    """The handler of an `async def` function."""

    if TYPE_CHECKING:

        def __call__(
            self, context: Context, *args: P.args, **kwargs: P.kwargs
        ) -> Coroutine[Any, Any, R]: ...


class PlainHandler(Handler[P, R]):
    """The handler of a plain function."""

    if TYPE_CHECKING:

        def __call__(self, context: Context, *args: P.args, **kwargs: P.kwargs) -> R: ...


class AsyncHandlerWithoutContext(Handler[P, R]):
    """The handler of an `async def` function that takes no context."""

    if TYPE_CHECKING:

        def __call__(self, /, *args: P.args, **kwargs: P.kwargs) -> Coroutine[Any, Any, R]: ...


class PlainHandlerWithoutContext(Handler[P, R]):
    """The handler of a plain function that takes no context."""

    if TYPE_CHECKING:

        def __call__(self, /, *args: P.args, **kwargs: P.kwargs) -> R: ...


def may_be_object(hint: Any) -> bool:
    """Whether a value of this type can be encoded as a JSON object."""
    origin = get_origin(hint) or hint
    if origin in (Union, UnionType):
        return any(map(may_be_object, get_args(hint)))
    return not (isinstance(origin, type) and issubclass(origin, _NO_OBJECTS))


def _check_for_process(handler: Handler[..., Any]) -> None:
    if handler.is_async:
        raise TypeError(
            f"the handler of {handler.name!r} is async: process=True needs a plain function"
        )
    if "<locals>" in handler.function.__qualname__:
        raise TypeError(
            f"the handler of {handler.name!r} is defined inside a function: move it to the top"
            " level of its module, so that a process can import it"
        )
