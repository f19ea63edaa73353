"""The process's default cluster and client options, for clients that are given no addresses.

The addresses come from the first of these that has any: a test's cluster, `configure`, the worker
that runs in this process, `QUORATE_URL`, and `local_url`. Only the last one does any I/O.
"""

from __future__ import annotations

import inspect
import json
import os
from collections.abc import Callable, Iterable, Iterator
from contextlib import AbstractContextManager, contextmanager
from dataclasses import asdict, dataclass, field
from functools import lru_cache
from pathlib import Path
from typing import TYPE_CHECKING, Any, TypedDict, Unpack, cast

from quorate.base.errors import ConfigurationError
from quorate.client.credentials import Credentials
from quorate.client.local_address import local_url
from quorate.client.urls import parse_urls
from quorate.protocol.wire.timestamps import Duration
from quorate.runtime.mistakes import suggestion

if TYPE_CHECKING:
    from quorate.client.submissions import Submission

URL_VARIABLE = "QUORATE_URL"
_PARENT_VARIABLE = "QUORATE_PARENT_CLUSTER"

# Changes the submission that it gets, or returns another one.
BeforeSubmit = Callable[["Submission[Any]"], "Submission[Any] | None"]
OnWait = Callable[[str], float | None]


class ClientOptions(TypedDict, total=False):
    """The keyword arguments of `Client`."""

    patience_seconds: Duration | None
    traceparent: Callable[[], str | None] | None
    token: str | None
    token_file: str | Path | None
    ca_file: str | Path | None
    client_cert: str | Path | None
    client_key: str | Path | None


@dataclass(frozen=True, slots=True, eq=False)
class ClientSettings:
    """A cluster's addresses, and the options for its clients."""

    urls: tuple[str, ...] = ()
    options: ClientOptions = field(default_factory=ClientOptions, repr=False)
    # For a test's cluster. A wait without a timeout calls it again and again with the task's id.
    # It raises if the task has paused, and may return the seconds until its next call.
    on_wait: OnWait | None = field(default=None, repr=False)

    @property
    def credentials(self) -> Credentials:
        """The token and the TLS files. Those that the options lack come from the environment."""
        options = self.options
        return Credentials.given(
            options.get("token"),
            options.get("ca_file"),
            options.get("client_cert"),
            options.get("client_key"),
            options.get("token_file"),
        )

    def overridden(self, options: ClientOptions) -> ClientSettings:
        """Return these settings with those *options* that are not None."""
        overrides = {name: value for name, value in options.items() if value is not None}
        if "token" in overrides or "token_file" in overrides:  # Each replaces the other.
            overrides = {"token": None, "token_file": None, **overrides}
        return ClientSettings(self.urls, cast("ClientOptions", {**self.options, **overrides}))


@dataclass(slots=True)
class _Sources:
    configured: ClientSettings = field(default_factory=ClientSettings)
    before_submit: tuple[BeforeSubmit, ...] = ()
    # In both lists, the last entry counts.
    tests: list[ClientSettings] = field(default_factory=list)
    workers: list[ClientSettings] = field(default_factory=list)
    # While a framework runs tests, this returns their cluster, or raises if they have none.
    of_test_runner: Callable[[], ClientSettings | None] | None = None

    def of_tests(self) -> ClientSettings | None:
        """The cluster of the running test, which replaces the program's own."""
        return _last(self.tests) or (self.of_test_runner() if self.of_test_runner else None)


sources = _Sources()


def configure(
    urls: str | Iterable[str] | None = None,
    *,
    before_submit: Iterable[BeforeSubmit] | None = None,
    **options: Unpack[ClientOptions],
) -> None:
    """Set the cluster and the options for `handler.submit`, and for clients without addresses.

    A later call changes only what it names, and a call without arguments resets everything. Clients
    that exist already follow the change.

    Args:
        urls: the nodes' addresses, as a list or a string with commas.
        before_submit: functions that get each `Submission` of any client in this process, in order.
            Each may change it, or return another one.
        **options: those of `Client`, such as `token`.

    Raises:
        ConfigurationError: a URL, the token or a file is invalid.
        TypeError: an option is unknown, or *before_submit* is not a list of synchronous functions.

    Examples:
        ```python
        configure("http://127.0.0.1:5000,http://127.0.0.1:5001", patience_seconds=5)
        ```
    """
    if unknown := options.keys() - ClientOptions.__annotations__.keys():
        known = ["urls", "before_submit", *ClientOptions.__annotations__]
        raise TypeError(
            f"unknown option {min(unknown)!r} of configure, expected one of: {', '.join(known)}"
            + suggestion([min(unknown)], known)
        )
    if urls is None and before_submit is None and not options:
        sources.configured, sources.before_submit = ClientSettings(), ()
        return
    before = sources.configured
    configured = ClientSettings(
        before.urls if urls is None else parse_urls(urls), before.options | options
    )
    _ = configured.credentials  # Raises now if the token or a file is invalid.
    if before_submit is not None:
        sources.before_submit = _plain_functions(before_submit)
    sources.configured = configured


def default_settings() -> ClientSettings:
    """Return the current defaults. The result is the same object until they change.

    Raises:
        ConfigurationError: the addresses come from `QUORATE_URL`, and it is invalid.
    """
    return _choose_settings(
        sources.of_tests(),
        sources.configured,
        _last(sources.workers),
        os.environ.get(URL_VARIABLE),
    )


def cluster_of_test(url: str, *, on_wait: OnWait | None = None) -> AbstractContextManager[None]:
    """Make a test's cluster the default one, whatever the program configures."""
    return _added(sources.tests, ClientSettings((url,), on_wait=on_wait))


def on_wait_of_test() -> OnWait | None:
    """The `ClientSettings.on_wait` of the running test's cluster."""
    return None if (test := _last(sources.tests)) is None else test.on_wait


def cluster_of_worker(
    urls: Iterable[str], credentials: Credentials
) -> AbstractContextManager[None]:
    """Make a worker's cluster and token the default ones, unless the program configures others."""
    options = cast("ClientOptions", asdict(credentials))
    return _added(sources.workers, ClientSettings(tuple(urls), options))


def adopt_cluster(urls: Iterable[str], options: ClientOptions) -> None:
    """In a process that exists only for a worker, use the worker's cluster until the exit.

    Modules may submit when they are imported, before the worker runs. Exit functions, an outbox
    and blocked handlers may submit after it has stopped.
    """
    sources.workers.append(ClientSettings(tuple(urls), options))


def variables_for_child() -> dict[str, str]:
    """Return the environment variables that pass the default cluster to `adopt_parent_cluster`."""
    settings = default_settings()
    passed = [sources.of_tests() is not None, settings.urls, asdict(settings.credentials)]
    return {_PARENT_VARIABLE: json.dumps(passed)}


def adopt_parent_cluster() -> None:
    """In a handler's process, use the worker's default cluster. Other children do not get it."""
    if passed := os.environ.pop(_PARENT_VARIABLE, None):
        is_of_test, urls, options = json.loads(passed)
        adopt_cluster(urls, options)
        if is_of_test:
            sources.tests.append(ClientSettings(tuple(urls)))


@lru_cache(maxsize=1)
def _choose_settings(
    test: ClientSettings | None,
    configured: ClientSettings,
    worker: ClientSettings | None,
    variable: str | None,
) -> ClientSettings:
    candidates = (source.urls for source in (test, configured, worker) if source is not None)
    urls = next(filter(None, candidates), None) or _from_variable(variable)
    # The worker's token must not go to another cluster.
    if worker is None or set(urls).isdisjoint(worker.urls):
        return ClientSettings(urls, configured.options)
    return ClientSettings(urls, worker.options).overridden(configured.options)


def _from_variable(text: str | None) -> tuple[str, ...]:
    try:
        return parse_urls(text or local_url())
    except ConfigurationError as error:
        raise ConfigurationError(f"{URL_VARIABLE}: {error}") from None


def _last(source: list[ClientSettings]) -> ClientSettings | None:
    return next(reversed(source), None)  # Another thread may remove an entry at any time.


@contextmanager
def _added(source: list[ClientSettings], settings: ClientSettings) -> Iterator[None]:
    source.append(settings)
    try:
        yield
    finally:
        source.remove(settings)


def _plain_functions(argument: Iterable[BeforeSubmit]) -> tuple[BeforeSubmit, ...]:
    if not isinstance(argument, Iterable):
        raise TypeError(f"before_submit must be a list of functions, not {argument!r}")
    functions = tuple(argument)
    for function in cast("tuple[object, ...]", functions):
        if not callable(function) or inspect.iscoroutinefunction(function):
            raise TypeError(f"before_submit must contain plain functions, not {function!r}")
    return functions
