"""Decides which errors of a call are retried, and restores Pydantic AI's errors in a replay.

A final error is saved as a failed step, so that a retry of the task repeats the call. Nothing is
unpickled or imported for it: see `_class_of`, and `own_errors.py`.
"""

from __future__ import annotations

import json
from collections.abc import Iterator
from contextlib import contextmanager
from functools import cache
from typing import Any

from pydantic_ai import exceptions
from pydantic_ai.durable_exec import is_non_retryable, model_error_retry_after
from pydantic_core import to_jsonable_python

from quorate.conversion.encryption import envelopes
from quorate.conversion.scrubbing import remember
from quorate.pydantic_ai import own_errors
from quorate.worker.context import Context, GiveUp
from quorate.worker.exceptions import ATTRIBUTE_CHARACTERS_MAX, WithContainers
from quorate.worker.retry import SECONDS_MAX, Retry
from quorate.worker.steps.errors import SavedError, StepFailed, related

_RESTORED = (exceptions.AgentRunError, exceptions.UserError)
_ABOUT_THE_PROGRAM = (exceptions.UserError, exceptions.UsageLimitExceeded)  # They are not masked.
_REPEATED = (*_ABOUT_THE_PROGRAM, exceptions.UnexpectedModelBehavior, exceptions.RunTimedOut)
_TRANSIENT_STATUSES = (408, 409, 429)  # A retry would only repeat any other 4xx status.
_KEPT_HEADERS = ("retry-after", "request-id", "x-should-retry")  # Others may be long, or cookies.
_SEALED_BYTES_MAX = 800  # Of one attribute, so that a message and a body fit into a step's error.


class CallFailed(GiveUp, WithContainers):
    """The saved form of an error of Pydantic AI: its `classes` and attributes, perhaps sealed."""


@contextmanager
def translated(context: Context, *, encrypt: bool) -> Iterator[None]:
    """Convert the errors of a step's function into `Retry`, `GiveUp` or `CallFailed` as needed."""
    try:
        yield
    except Exception as error:
        if encrypt:
            mask((error.__cause__ or error) if isinstance(error, CallFailed) else error)
        if isinstance(error, GiveUp | Retry):
            raise
        is_permanent = _is_permanent(error)
        if isinstance(error, _RESTORED) and (is_permanent or context.is_last_attempt):
            raise _saved_form(error, encrypt=encrypt) from error
        if is_permanent:
            raise GiveUp(f"{type(error).__name__}: {error}") from error
        seconds = model_error_retry_after(error, maximum=SECONDS_MAX)
        if seconds is None or context.is_last_attempt:
            raise
        raise Retry(after=seconds) from error


def is_user_error(error: Exception) -> bool:
    """Whether *error* is neither a `Retry`, nor of a class of Quorate or Pydantic AI."""
    package = type(error).__module__.partition(".")[0]
    return package not in ("quorate", "pydantic_ai") and not isinstance(error, Retry)


def is_last(error: Exception, context: Context) -> bool:
    """Whether no further attempt follows *error*."""
    return context.is_last_attempt or isinstance(error, GiveUp) or _is_permanent(error)


def saved_user_error(error: Exception, *, encrypt: bool) -> CallFailed | None:
    """The saved form of a user-defined *error*, or None if `restored` could not rebuild it."""
    if (form := own_errors.saved_form(error)) is None:
        return None
    saved = CallFailed(f"{type(error).__name__}: {error}")
    vars(saved).update(_sealed({"own": form}) if encrypt else {"own": form})
    return saved


def restored(failed: StepFailed) -> Exception:
    """The error of Pydantic AI that *failed* has saved, if any. It is a `StepFailed` too."""
    if failed.exception_type != f"{__name__}.{CallFailed.__name__}":
        return failed
    try:
        attributes = _unsealed(failed.attributes)
        if "own" in attributes:
            return own_errors.restored(attributes["own"], failed)
        kind = _class_of(tuple(attributes.pop("classes")))
    except (KeyError, ValueError):  # It was too large, or a scrubber has changed it.
        return failed
    error: Exception = _blank(kind, attributes.get("message"))
    vars(error).update(vars(failed), **attributes, _failed=failed)
    return error


class _Final(SavedError):
    """An error that follows from the code and the saved steps, so each attempt would raise it."""


def as_final(error: BaseException, model_step: str = "") -> BaseException:
    """*error*, or a copy that fails the task at once, if each attempt would raise it."""
    if isinstance(error, SavedError) or not isinstance(error, _REPEATED):
        return error
    original: type = type(error)
    final: _Final = _blank(_final_class(original), *error.args)
    vars(final).update(vars(error))
    final.__cause__, final.__suppress_context__ = error.__cause__, True
    if isinstance(error, exceptions.UnexpectedModelBehavior):
        final.advise(f"{model_step!r}, which asks the model again")
    return final.with_traceback(error.__traceback__)


def is_final(error: BaseException) -> bool:
    """Whether `as_final` has made *error*."""
    return isinstance(error, _Final)


def _blank(kind: Any, *args: object) -> Any:
    """Create an error without `__init__`. `RunTimedOut` needs the `__new__` of `OSError`."""
    error = (OSError if issubclass(kind, OSError) else kind).__new__(kind)
    error.args = args
    return error


@cache
def _final_class(kind: type) -> type[_Final]:
    return type(kind.__name__, (kind, _Final), {"__module__": kind.__module__})


def mask(error: BaseException) -> None:
    """Keep the texts and attributes of *error* and its causes out of stored errors and logs."""
    for cause in related(error):
        if _is_about_program(cause):
            continue
        texts = [str(cause), *getattr(cause, "__notes__", ())]
        remember([texts, [line for text in texts for line in text.splitlines()]])
        remember([cause.args, _attributes_of(cause)])


def _is_about_program(error: BaseException) -> bool:
    return (type(error).__base__ if is_final(error) else type(error)) in _ABOUT_THE_PROGRAM


def _is_permanent(error: Exception) -> bool:
    if isinstance(error, exceptions.ModelHTTPError):
        if error.provider_retry_hint is not None:
            return not error.provider_retry_hint
        if 400 <= error.status_code < 500 and error.status_code not in _TRANSIENT_STATUSES:
            return True
    is_refused = isinstance(error, exceptions.ModelRequestRejectedError | NotImplementedError)
    return is_refused or is_non_retryable(error)


def _attributes_of(error: BaseException) -> dict[str, Any]:
    return {name: value for name, value in vars(error).items() if not name.startswith("_")}


def _saved_form(error: Exception, *, encrypt: bool) -> CallFailed:
    attributes = to_jsonable_python(_attributes_of(error), fallback=str, bytes_mode="base64")
    if headers := attributes.get("headers"):
        attributes["headers"] = {
            name: value for name, value in headers.items() if name.endswith(_KEPT_HEADERS)
        }
    classes = [
        cls.__name__
        for cls in type(error).__mro__
        if cls.__name__ in exceptions.__all__ and getattr(exceptions, cls.__name__) is cls
    ]
    attributes = {"classes": classes, **attributes}
    saved = CallFailed(f"{type(error).__name__}: {error}")
    vars(saved).update(_sealed(attributes) if encrypt else attributes)
    return saved


def _sealed(attributes: dict[str, Any]) -> dict[str, str]:
    """Encrypt the attributes. In hex digits, the scrubber finds none of the run's secrets."""
    short = {name: _shortened(value) for name, value in attributes.items()}
    text = json.dumps(envelopes.encrypt(short)).encode().hex()
    size = ATTRIBUTE_CHARACTERS_MAX
    return {f"sealed_{at // size}": text[at : at + size] for at in range(0, len(text), size)}


def _shortened(value: Any) -> Any:
    text = (value if isinstance(value, str) else json.dumps(value)).encode(errors="replace")
    is_long = len(text) > _SEALED_BYTES_MAX
    return text[:_SEALED_BYTES_MAX].decode(errors="ignore") if is_long else value


def _unsealed(attributes: dict[str, Any]) -> dict[str, Any]:
    if "sealed_0" not in attributes:
        return dict(attributes)
    text = "".join(attributes[f"sealed_{number}"] for number in range(len(attributes)))
    return dict(envelopes.decrypt(json.loads(bytes.fromhex(text))))


@cache
def _class_of(names: tuple[str, ...]) -> type[Exception]:
    """A class that each `except` for the original error catches, and `except StepFailed` too."""
    bases = [getattr(exceptions, name) for name in names if name in exceptions.__all__]
    declared = (name for base in bases for name in getattr(base, "__annotations__", ()))
    # A saved error lacks the attributes that were None.
    namespace: dict[str, Any] = dict.fromkeys(name for name in declared if name[0] != "_")
    namespace["_advice"] = property(lambda error: error._failed._advice)
    namespace["__module__"] = exceptions.__name__
    return type(names[0], (*bases, StepFailed), namespace)
