"""The decorators `@middleware` and `@scrubber`, for code that applies to each run of a handler.

It gives a generator the form of all middleware (`quorate/client/middleware.py`), and does no I/O.
"""

from __future__ import annotations

import inspect
import itertools
import sys
from collections.abc import Callable, Generator, Iterable, Iterator
from functools import update_wrapper
from typing import Any

from quorate.base.errors import ConfigurationError
from quorate.worker.context import Context
from quorate.worker.resources import name_of

_numbers = itertools.count()


class RunMiddleware:
    """A generator that runs around each run. Calling it returns a context manager for one run."""

    def __init__(self, function: Callable[[Context], Any]) -> None:
        """Raises `TypeError` if *function* is not a plain generator that takes the context."""
        self.name = name_of(function)
        self.number = next(_numbers)  # The middleware that is defined first is the outermost.
        inner = inspect.unwrap(function)
        if inspect.isasyncgenfunction(inner):
            raise TypeError(
                f"the middleware {self.name} is async, but it also runs around plain handlers:"
                " write `def`, which works for async handlers too"
            )
        if not inspect.isgeneratorfunction(inner):
            raise TypeError(f"the middleware {self.name} must `yield` where the handler runs")
        try:
            inspect.signature(function).bind(None)
        except TypeError:
            raise TypeError(f"the middleware {self.name} must take only the context") from None
        self.function: Callable[[Any], Any] = function
        update_wrapper(self, function, updated=())

    def __call__(self, context: Context) -> _Around:
        return _Around(self.name, self.function(context))

    def __repr__(self) -> str:
        return f"<middleware {self.name}>"

    def place(self) -> tuple[str, str]:
        """The module and the name by which a handler's process can import this middleware.

        Raises:
            ConfigurationError: no module has it, or only the main module.
        """
        for module in (self.function.__module__, *sys.modules):  # Its own module is preferred.
            names = {} if module == "__main__" else getattr(sys.modules.get(module), "__dict__", {})
            for name, value in list(names.items()):
                if value is self:
                    return module, name
        raise ConfigurationError(
            f"the processes of handlers with process=True cannot import the middleware {self.name}:"
            " move it to the top level of a module other than the main one"
        )


class Scrubber(RunMiddleware):
    """A function that removes secrets from a text.

    It is a `RunMiddleware` so that workers and handlers' processes find it as they find middleware.
    """

    def __init__(self, function: Callable[[str], str]) -> None:
        """Raises `TypeError` if *function* is not a plain function that takes a text."""
        # The base class's constructor is not called, because it demands a generator.
        self.name = name_of(function)
        self.number = next(_numbers)
        if inspect.iscoroutinefunction(function) or inspect.isgeneratorfunction(function):
            raise TypeError(f"the scrubber {self.name} must be a plain function")
        try:
            inspect.signature(function).bind("")
        except TypeError:
            raise TypeError(f"the scrubber {self.name} must take only the text") from None
        self.function = function
        update_wrapper(self, function, updated=())

    def __call__(self, given: Context | str) -> Any:
        """Serve both callers: the user's code passes a text, and a worker passes a run's context.

        The first keeps the decorated function callable. The second is the middleware protocol.
        """
        if isinstance(given, str):
            return self.function(given)
        self._add_to_run(given)
        return None  # Middleware returns None if it has nothing to do around the handler.

    def _add_to_run(self, context: Context) -> None:
        if context._secrets is not None:  # A test's context has no secrets.
            context._secrets.scrubbers += (self.function,)


def scrubber(function: Callable[[str], str], /) -> Scrubber:
    """Pass each error, traceback and log line of a run through *function*, which returns the text.

    A worker finds it as it finds middleware. It may get a text more than once, on any thread.

    Args:
        function: a synchronous function from text to text.

    Raises:
        TypeError: it is not a synchronous function, or does not take just the text.
    """
    return Scrubber(function)


def middleware(function: Callable[[Context], Iterator[None]], /) -> RunMiddleware:
    """Make middleware of a generator that takes the context, and yields where the handler runs.

    It runs on the handler's own thread, asyncio task or process. The handler's exception is raised
    at the `yield`. The middleware may raise another one in its place, but cannot suppress it.

    Args:
        function: a synchronous generator function, also for async handlers.

    Raises:
        TypeError: it is async, has no `yield`, or does not take just the context.

    Examples:
        ```python
        @middleware
        def announce(context: Context):
            context.log.info("attempt %d begins", context.attempt)
            yield
        ```
    """
    return RunMiddleware(function)


def in_running_order(items: Iterable[RunMiddleware]) -> tuple[RunMiddleware, ...]:
    """Return *items* in the order to run them: scrubbers first, and without repetitions.

    Raises:
        TypeError: an item is not middleware.
    """
    candidates = tuple(items)
    for item in candidates:
        if not isinstance(item, RunMiddleware):
            raise TypeError(f"{item!r} is not middleware: decorate it with @middleware")
    # Scrubbers come first, so that they apply to what other middleware raises and logs.
    return tuple(sorted(dict.fromkeys(candidates), key=lambda item: type(item) is not Scrubber))


class _Around:
    """Like `contextmanager`, but it never suppresses."""

    __slots__ = ("_generator", "_name")

    def __init__(self, name: str, generator: Generator[None, None, None]) -> None:
        self._name = name
        self._generator = generator

    def __enter__(self) -> None:
        # `self` is the sentinel for a generator that has returned without yielding.
        if next(self._generator, self) is self:
            raise RuntimeError(
                f"the middleware {self._name} has returned before its `yield`, so the handler has"
                " not run: yield to let it run, or raise an exception, such as GiveUp, to stop it"
            )

    def __exit__(self, _kind: object, error: BaseException | None, _frames: object) -> None:
        frames = None if error is None else error.__traceback__
        try:
            if error is None:
                next(self._generator)
            else:
                self._generator.throw(error)
        except StopIteration:
            return  # Even if the generator has caught *error*, the `with` block raises it.
        except BaseException as raised:
            if raised is error:
                return
            raise
        finally:
            if error is not None:  # Leave the middleware's frames out of the handler's traceback.
                error.with_traceback(frames)
        self._generator.close()
        raise RuntimeError(f"the middleware {self._name} must yield only once")
