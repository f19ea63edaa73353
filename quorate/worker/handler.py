"""`Handler`: a function with the name and options of its task type.

A handler is a function, and calling it only runs that function. Only methods that submit do I/O.
"""

from __future__ import annotations

import inspect
import sys
from collections.abc import Callable, Coroutine, Mapping, Sequence
from contextlib import suppress
from contextvars import ContextVar
from copy import copy
from functools import cached_property, partial, update_wrapper
from operator import attrgetter
from types import CoroutineType, NoneType
from typing import (
    TYPE_CHECKING,
    Any,
    Generic,
    Literal,
    ParamSpec,
    Self,
    SupportsIndex,
    TypeVar,
    Unpack,
    get_args,
)

from quorate.base.errors import EncryptionError
from quorate.client.current_run import begin_effect
from quorate.client.declarations import with_limits
from quorate.client.other_options import our_options
from quorate.client.submissions import (
    ALL_ARGUMENTS,
    Submission,
    SubmitOptions,
    own_options,
    warn_of_unknown,
    without_none,
)
from quorate.conversion.annotations import Annotation, Misfit, signature_of
from quorate.conversion.copies import copied
from quorate.conversion.dropped_fields import dropped_fields
from quorate.conversion.encryption import child_data
from quorate.conversion.encryption.envelopes import (
    ARGUMENT,
    encrypt,
    has_envelope,
    is_marked,
    unmarked,
)
from quorate.conversion.encryption.keys import first_key
from quorate.conversion.reports import UNDECLARED, Report, ReportTypes
from quorate.conversion.results import ANYTHING, ResultType, of_function
from quorate.conversion.scrubbing import remember
from quorate.conversion.sorted_sets import with_sorted_sets
from quorate.runtime.mistakes import suggestion
from quorate.worker.context import Context, NotStarted, as_current, found_mistake
from quorate.worker.inbox import Inbox
from quorate.worker.kept_values import marked
from quorate.worker.many_items import ManyItems
from quorate.worker.notifications import CallbackArguments, bound_callback, has_unset
from quorate.worker.other_verbs import explain_missing
from quorate.worker.outcome_options import OutcomeOptions, RetryOn
from quorate.worker.readings import Mismatch, Reading
from quorate.worker.renames import checked_steps, checked_types
from quorate.worker.signatures import (
    advice_for_decorated,
    annotations_for,
    is_first_vague,
    takes_context,
    wrapper_signature,
)

if TYPE_CHECKING:
    from quorate.client.blocking import BlockingHandle
    from quorate.client.handles import Handle
    from quorate.worker.schedules import HandlerSchedule


P = ParamSpec("P")
R = TypeVar("R")
MatchSteps = Literal["inputs", "number"]

# While a command imports a program, this list gets each new handler, wherever the program keeps it.
new_handlers: ContextVar[list[Handler[..., Any]]] = ContextVar("new_handlers")


class Handler(ManyItems[R], Generic[P, R]):
    """A function that runs tasks of one type. Calling the handler only calls the function.

    Attributes:
        function: the function without `@task`. A workflow may call it between its steps, if it has
            no side effect.
    """

    batching: dict[str, Any] | None = None  # For a batch handler: `size`, `wait` and `per_tenant`.
    is_program = False  # Whether it runs a command of `quorate worker --exec`.
    _needs_slot = False  # Set for an async handler that must not use a worker's further slots.
    _outcome_options: OutcomeOptions | None = None

    def __init__(
        self,
        name: str,
        function: Callable[..., Any],
        options: SubmitOptions,
        *,
        in_process: bool = False,
        new_thread: bool = False,
        keep_thread: bool = False,
        has_context: bool | None = True,
        match_steps: MatchSteps | None = None,
        former_names: Sequence[str] = (),
        renamed_steps: Mapping[str, str | None] | None = None,
        report_hints: Mapping[Report, Any] | None = None,
        require_encryption: bool | None = None,
        retry_on: RetryOn | None = None,
        ignore_result: bool = False,
    ) -> None:
        if match_steps not in (None, *get_args(MatchSteps)):
            raise ValueError(
                f"match_steps of {name!r} must be 'inputs' or 'number', not {match_steps!r}"
            )
        self.match_steps = match_steps
        self.former_names = checked_types(name, former_names)
        self.renamed_steps = checked_steps(name, renamed_steps)  # From former names to today's.
        self._report_hints = report_hints
        self._require_encryption = require_encryption
        self._ignores_result = ignore_result
        if retry_on is not None or ignore_result:
            self._outcome_options = OutcomeOptions(name, retry_on, ignores_result=ignore_result)
        self.name = name
        self.function = function
        self.options: Any = without_none(options)  # Defaults for submissions of this type.
        self._declared_options = self.options
        self._implicit_options: Any = self.options  # Those that `using` has not replaced.
        self.is_async = inspect.iscoroutinefunction(function)
        self.in_process = in_process
        self.new_thread, self.keep_thread = new_thread, keep_thread
        self.schedules: tuple[HandlerSchedule, ...] = ()
        if in_process:
            _check_for_process(self)
        _check_for_thread(self)
        self._read_signature(has_context)
        update_wrapper(self, function)
        new_handlers.get([]).append(self)
        self._evaluated: dict[str, Annotation] = {}  # The copies that `using` makes share it.

    def _read_signature(self, has_context: bool | None) -> None:
        """Set how data is assigned to parameters. If *has_context* is None, the signature says."""
        signature = signature_of(self.function)
        self.has_context = takes_context(signature) if has_context is None else has_context
        is_stated = self.has_context or has_context is not None
        is_vague = not is_stated and is_first_vague(signature)
        first = next(iter(signature.parameters), "")
        self._advice_for_first = ""  # For a call or data without a value for that parameter.
        if is_vague or (not is_stated and first.startswith("_")):
            self._advice_for_first = f". If {first!r} is for the context, write @task(context=True)"
        if self.has_context and all(p.kind is p.VAR_KEYWORD for p in signature.parameters.values()):
            raise TypeError(
                f"the handler of {self.name!r} has no parameters: the first one must be the context"
            )
        self.reading = Reading(
            signature,
            has_context=self.has_context,
            annotation_of=self._annotation_of,
            write=self._serialize_argument,
            wrapper=wrapper_signature(self.function),
            is_first_vague=is_vague,
        )
        self.parameters = self.reading.parameters

    def __call__(self, /, *args: Any, **kwargs: Any) -> Any:
        # The context may be passed as `context=`, whatever the function calls it.
        if self.has_context and not args and "context" in kwargs.keys() - self.reading.names:
            args = (kwargs.pop("context"),)
        if not (args and isinstance(args[0], Context)):
            begin_effect("call", self.name)
            return self.function(*args, **kwargs)
        if self._report_hints:
            self._report_through(args[0])
        return as_current(args[0], partial(self.function, *args, **kwargs))

    def _report_through(self, context: Context) -> None:
        """Give a test's context this handler's report types. A calling handler's types stay."""
        if context._secrets is None and context._reports is UNDECLARED:
            context._reports = self.reports
        elif kinds := self.reports.not_encrypted_by(context._reports):
            raise TypeError(
                f"the {kinds[0]} of {self.name} is Encrypted, but that of the handler which calls"
                f" it is not: declare {kinds[0]}=… there too, or run it as a child"
            )

    if not TYPE_CHECKING:  # With it, type checkers would accept any attribute.
        __getattr__ = explain_missing

    def __repr__(self) -> str:
        return f"<handler of {self.name!r}>"

    def __copy__(self) -> Self:
        other = object.__new__(type(self))
        vars(other).update(vars(self))
        return other

    def __deepcopy__(self, _memo: object) -> Self:
        return self  # As for any function.

    def __reduce_ex__(self, protocol: SupportsIndex) -> str | tuple[Any, ...]:
        """Pickle it by its name, as the function would be that it has replaced in its module."""
        name = getattr(self.function, "__qualname__", "")
        try:
            original = attrgetter(name)(sys.modules[self.__module__])
        except (AttributeError, KeyError):
            original = None
        if original is self:
            return name
        if not (isinstance(original, Handler) and original.function is self.function):
            return super().__reduce_ex__(protocol)
        changed = ("options", "_implicit_options", "schedules")  # By `using`.
        return copy, (original,), {attribute: vars(self)[attribute] for attribute in changed}

    def using(self, **options: Unpack[SubmitOptions]) -> Self:
        """Return a copy of the handler with other options: `resize.using(priority="high")`.

        An unknown option causes a warning here, and `InvalidRequest` when a task is submitted.

        Args:
            **options: the `SubmitOptions` that replace those of `@task`. None replaces nothing.
                `limits` are added to the handler's own. `{limit: 0}` removes one, and `[]` all.

        Examples:
            ```python
            greet.using(delay=60, tenant="acme").submit("Ann")

            for name in ("B", "Bo", "Bob"):  # One task runs, with the last name.
                greet.using(debounce=30, unique_key="visitor-7").submit(name)
            ```
        """
        warn_of_unknown(self.name, options)
        if (limits := options.get("limits")) is not None:
            options["limits"] = with_limits(self.options.get("limits"), limits)
        other = copy(self)
        other.options = self._declared_options | without_none({**self.options, **options})
        # The options of `@task` that still apply. An explicit None brings one back.
        other._implicit_options = {
            name: value
            for name, value in self._declared_options.items()
            if options.get(name) is None and (name in self._implicit_options or name in options)
        }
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
        from quorate.client import default_client  # noqa: PLC0415 - It loads aiohttp.

        return default_client.blocking_client.submit(self, *args, **kwargs)

    async def asubmit(self, /, *args: P.args, **kwargs: P.kwargs) -> Handle[R]:
        """Submit a task as `submit` does, without blocking the event loop.

        Args:
            *args: the handler's arguments, without the context.
            **kwargs: its arguments by name. Set the task's options with `using`.
        """
        from quorate.client import default_client  # noqa: PLC0415 - It loads aiohttp.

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
        """Return the submission of a task that calls the handler with a copy of these arguments.

        Args:
            *args: the handler's arguments, without the context.
            **kwargs: its arguments by name. Set the task's options with `using`.

        Raises:
            TypeError: the arguments do not match the parameters or their annotations.
        """
        submission = self._submission_now(args, kwargs)
        submission.data, submission.options = (
            copied(submission.data),
            own_options(submission.options),
        )
        return submission

    def _submission_now(self, args: Sequence[Any], kwargs: Mapping[str, Any]) -> Submission[R]:
        """Like `submission`, without a copy of the arguments: the caller sends it at once."""
        try:
            return self._submission(*self.reading.encode(args, kwargs))
        except Mismatch as error:
            raise TypeError(f"{self.name}{error}{self._hint_at_mistake(args, kwargs)}") from None

    def submission_by_name(self, arguments: Mapping[str, Any]) -> Submission[R]:
        """Like `submission`, for arguments that `check` accepts."""
        bound = self.reading.bind_fields(dict(arguments))
        return self._submission(*self.reading.encode_arguments(bound))

    def _submission(self, data: Any, argument: str) -> Submission[R]:
        submission: Submission[R] = Submission(self.name)
        submission.data = data
        submission.options = self.options.copy()  # `using` has warned of unknown ones.
        submission._implicit = self._implicit_options
        submission.argument, submission._typed = argument, self._typed_names
        if self.takes_encrypted and has_envelope(data):  # Mark the data. `bind` undoes this.
            fields = data if argument == ALL_ARGUMENTS else {argument: data}
            submission.data, submission.argument = {**fields, ARGUMENT: argument}, ALL_ARGUMENTS
        submission.returns, submission.reports = self.returns, self.reports
        return submission

    @cached_property
    def returns(self) -> Annotation:
        """The annotated type of the result."""
        return self.annotations["return"]

    @property
    def result_type(self) -> ResultType:
        """The type of the result, as a workflow reads it."""
        return ANYTHING if self._ignores_result else of_function(self.function)

    @cached_property
    def annotations(self) -> dict[str, Annotation]:
        """The annotated type of each parameter that can get data, and of the result as `return`.

        The annotations are evaluated on first use, because the handler's module is still being
        imported when `@task` runs.
        """
        if not self._evaluated:
            by_name = annotations_for(self.name, self.function, self.reading.declared)
            if self._ignores_result:
                by_name["return"] = Annotation(NoneType, owner="an ignored result", is_result=True)
            self._evaluated.update(by_name)
        return self._evaluated

    @cached_property
    def reports(self) -> ReportTypes:
        """The declared types of the output, the progress and the checkpoint."""
        hints = self._report_hints
        return ReportTypes.of(self.name, self.function, hints) if hints else UNDECLARED

    @cached_property
    def takes_encrypted(self) -> bool:
        """Whether a parameter, or a part of one, is `Encrypted`."""
        return any(self.annotations[name].is_encrypted for name in self.reading.names)

    @property
    def require_encryption(self) -> bool:
        """Whether nodes should refuse plaintext: by default, if a parameter is `Encrypted`."""
        stated = self._require_encryption
        return self.takes_encrypted if stated is None else stated

    @cached_property
    def _typed_names(self) -> frozenset[str]:
        return frozenset(n for n in self.reading.names if not self.annotations[n].is_untyped)

    def encode(self, /, *args: P.args, **kwargs: P.kwargs) -> Any:
        """Convert a call's arguments to the task's data. `bind` and `read` convert it back.

        Raises:
            TypeError: the arguments do not match the parameters or their annotations.
        """
        try:
            return self.reading.encode(args, kwargs)[0]
        except Mismatch as error:
            raise TypeError(f"{self.name}{error}{self._hint_at_mistake(args, kwargs)}") from None

    def bind(self, payload: Any, argument: str | None = None) -> dict[str, Any]:
        """Convert a task's data to the handler's arguments, by name.

        *argument* is the name of the parameter that the data is for, or `ALL_ARGUMENTS`. It comes
        from the submitting program, whose version of the handler may have other parameters.

        Raises:
            NotStarted: the data does not match the parameters of this version.
        """
        if argument is None and has_unset(payload):
            return bound_callback(payload, self.bind)
        try:
            has_mark = argument in (ALL_ARGUMENTS, None) and is_marked(payload)
            if has_mark and child_data.is_sealed(payload):
                return self._bind_sealed(payload)
            arguments = self.reading.bind(*(unmarked(payload) if has_mark else (payload, argument)))
        except Mismatch as error:
            fields = payload if argument in (ALL_ARGUMENTS, None) else {argument: payload}
            raise self._not_started(error, fields) from None
        for name, value in arguments.items():
            if has_mark and not self.annotations[name].is_encrypted and has_envelope(value):
                raise NotStarted(f"{self.name}: {name} is encrypted, but not annotated Encrypted")
            if argument is not None and type(value) in (dict, list):
                self._refuse_unknown_fields(name, value)
        return arguments

    def _bind_sealed(self, payload: Any) -> dict[str, Any]:
        arguments = Handler.bind(self, *self._unsealed(payload))
        for name, value in arguments.items():
            # A parent that names only the type knows no annotation, but has sent nothing in clear.
            if self.annotations[name].is_encrypted and not has_envelope(value):
                arguments[name] = encrypt(value)
        return arguments

    def _unsealed(self, payload: Any) -> tuple[Any, str | None]:
        try:
            return child_data.unsealed(payload, (self.name, *self.former_names))
        except EncryptionError as error:
            raise NotStarted(f"{self.name}: the data cannot be decrypted: {error}") from None

    def _refuse_unknown_fields(self, name: str, value: Any) -> None:
        """The submitting handler has checked *value*, so its classes must differ from ours."""
        with suppress(EncryptionError):  # `read` reports it.
            if unknown := dropped_fields(self.annotations[name], value, only_unknown=True):
                raise NotStarted(
                    f"{self.name}: {name} has the unknown field {unknown[0][:200]}, so other code"
                    " has submitted the task. Let the class read that name, or give it"
                    ' extra="ignore" to drop the field'
                )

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
        if type(arguments) is CallbackArguments:
            arguments.unset_in(converted)
        return converted

    def read_unsent(self, arguments: dict[str, Any]) -> dict[str, Any]:
        """Like `read`, in a command whose data is not encrypted yet, and not in the cluster."""
        for name in arguments:
            if self.annotations[name].is_encrypted:
                self.annotations[name].mute_reading()
        return self.read(arguments)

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
        context._returns = returns = self.annotations["return"]
        if returns.is_untyped and self.takes_encrypted and context._secrets is not None:
            self._prepare_encryption()
        function = self._encrypting if returns.is_encrypted else self.function
        if self._outcome_options is not None:
            function = partial(self._outcome_options.call, function, context)
        if self._report_hints or context.last_checkpoint is not None:
            self._prepare_reports(context)
        reading = self.reading
        context_args: tuple[Context, ...] = ()
        if reading.has_context:
            context_args = (context,)
            if context._secrets is not None:
                context._secrets.arguments = arguments
            if self._has_sets and (context._source is None or context._source.sorts_sets):
                with_sorted_sets(converted)
        if reading.is_called_by_name:
            return function(*context_args, **converted)
        args, kwargs = reading.as_call(converted)
        return function(*context_args, *args, **kwargs)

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
        """Raise `NotStarted` before the function runs, if there is no key to encrypt *what*."""
        try:
            first_key()
        except EncryptionError as error:
            raise NotStarted(f"{self.name}: the {what} cannot be encrypted: {error}") from None
        # Mark the run as having secrets now: the function's local variables will hold them.
        remember(None)

    def _encrypted(self, result: Any) -> Any:
        if isinstance(result, CoroutineType):
            return self._encrypted_later(result)
        try:
            return marked(self.returns.encrypted(result), self.returns.unset_text(result))
        except Exception as error:  # noqa: BLE001 - The user's class may raise any error.
            raise found_mistake(
                f"the result cannot be reported: {str(error) or repr(error)}"
            ) from None

    async def _encrypted_later(self, work: Coroutine[Any, Any, Any]) -> Any:
        return self._encrypted(await work)

    @cached_property
    def _has_sets(self) -> bool:
        return any(self.annotations[name].has_sets for name in self.reading.names)

    def check(self, arguments: dict[str, Any]) -> None:
        """Check that the function accepts these arguments.

        Raises:
            NotStarted: the function does not accept them.
        """
        try:
            self.reading.bind_fields(arguments)
        except Mismatch as error:
            raise self._not_started(error, arguments) from None

    def _not_started(self, error: Mismatch, data: Any) -> NotStarted:
        names_first = isinstance(data, dict) and any(p.name in data for p in self.parameters[:1])
        return NotStarted(f"{self.name}{error}{'' if names_first else self._advice_for_first}")

    def _hint_at_mistake(self, args: Sequence[object], named: Mapping[str, object]) -> str:
        """Return a hint if the caller passed an option, or a value for the context's parameter."""
        option_names = SubmitOptions.__annotations__.keys() - self.reading.names
        if options := [name for name in named if name in option_names]:
            example = f"{self.function.__name__}.using({options[0]}=…)"
            return f". {options[0]!r} is an option of the submission: submit `{example}` instead"
        first = next(iter(signature_of(self.function).parameters), None)
        is_one_more = len(args) == len(self.reading.positional) + 1
        if self.reading.has_context and (is_one_more or first in named):
            return f". {first!r} gets the context: if it is for data, write @task(context=False)"
        unknown = named.keys() - self.reading.names
        if hint := suggestion(unknown, self.reading.names):
            return hint
        if equivalents := our_options(unknown):
            return f"{equivalents}. Set options with `{self.function.__name__}.using(…)`"
        if hint := suggestion(unknown, option_names):
            return f"{hint} Set options with `{self.function.__name__}.using(…)`"
        fits_with_context = self.reading.fits(len(args) + 1, named)
        advice = self._advice_for_first if fits_with_context else ""
        return advice + advice_for_decorated(self.function)

    def _annotation_of(self, name: str) -> Annotation:
        return self.annotations[name]

    def _serialize_argument(self, name: str, value: Any) -> Any:
        try:
            return self.annotations[name].write(value)
        except Misfit as error:
            raise TypeError(f"{self.name}: {name} {error}") from error
        except (TypeError, ValueError, OverflowError) as error:
            raise TypeError(f"{self.name}: {name} cannot be sent: {error}") from error


def _check_for_thread(handler: Handler[..., Any]) -> None:
    chosen = [name for name in ("new_thread", "keep_thread") if getattr(handler, name)]
    if chosen and (handler.in_process or handler.is_async):
        raise TypeError(
            f"the handler of {handler.name!r} does not run on a thread: {chosen[0]}=True needs a"
            " plain function without process=True"
        )
    if len(chosen) > 1:
        raise TypeError(f"the handler of {handler.name!r} has both new_thread and keep_thread")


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
