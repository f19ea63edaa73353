"""`quorate worker`: a process that runs tasks. To start fast, it does not import the replica."""

from __future__ import annotations

import asyncio
import logging
import os
import shlex
import sys
from collections.abc import Callable, Iterable, Iterator, Sequence
from contextlib import contextmanager, nullcontext
from dataclasses import asdict, replace
from functools import partial
from pathlib import Path
from typing import Any, NamedTuple, cast

import click

from quorate.base.errors import ConfigurationError
from quorate.base.system.init import is_first_command
from quorate.base.system.loops import new_users_loop
from quorate.base.system.signals import cancel_alarm, leave_terminal
from quorate.base.system.support import IS_POSIX
from quorate.base.values.constants import SLOTS_MAX
from quorate.cli.commands.options import (
    BYTES_MAX,
    FILE,
    SECONDS_MAX,
    Number,
    Size,
    log_level_option,
    option,
    url_option_without_login,
)
from quorate.cli.commands.variables import after_import, warn_of_misspelt
from quorate.cli.declaring import Declarer
from quorate.client.client import Client
from quorate.client.credentials import Credentials
from quorate.client.defaults import ClientOptions, adopt_cluster, sources
from quorate.client.urls import parse_urls, without_password
from quorate.logs import configure_logging
from quorate.protocol.validation import field_types
from quorate.runtime import systemd
from quorate.runtime.event_loop import collect_less_often, run
from quorate.runtime.signals import stop_signal, stop_signals
from quorate.runtime.terminal import prepare_log_output
from quorate.tracing.active import WORKER, finish
from quorate.tracing.active import start as start_tracing
from quorate.worker.handler import Handler
from quorate.worker.loading.declared import declarations_in, declared_in, load_objects
from quorate.worker.loading.handlers import Surroundings, load_handlers, queue_of, surroundings_in
from quorate.worker.loading.unserved import (
    load_overlooked,
    log_other_queues,
    warn_of_overlooked,
    warn_of_src,
    without_stubs,
)
from quorate.worker.processes.process_exit import (
    ProcessExit,
    exit_now,
    kill_abandoned,
    kill_abandoned_multiprocessing,
    limit_wait_for_threads,
)
from quorate.worker.processes.programs import programs_of
from quorate.worker.processes.supervisor import (
    CLOSE_SECONDS,
    announce_drained,
    has_reloader,
    number_single_worker,
    supervise,
    worker_number,
)
from quorate.worker.processes.watched_process import (
    create_liveness_file,
    end_at_next_interrupt,
    keep_ticking,
    watch_process,
)
from quorate.worker.runs.hung_runs import Restarter, restarter
from quorate.worker.runs.run_logs import log_thread, mark_all_records
from quorate.worker.settings import WorkerSettings, default_name, describe
from quorate.worker.worker import Worker

WORKERS_MAX = 256
RUNS_MAX = 1_000_000_000
BUILT_IN = "quorate.worker.builtin_tasks"
# These options decide which processes there are, and so cannot wait for the import.
_EARLY = ("commands", "workers", "liveness_file", "restart_when_blocked")

log = logging.getLogger(__name__)


class ProcessOptions(NamedTuple):
    """The options of the command that are not part of `WorkerSettings`."""

    workers: int
    log_level: str
    wants_reload: bool
    liveness_file: Path | None


class _Lines(click.types.StringParamType):
    """A string type whose environment variable has one value on each line."""

    def split_envvar_value(self, rv: str) -> Sequence[str]:
        return [line for line in rv.splitlines() if line.strip()]


@click.command()
@click.argument("modules", metavar="[MODULE]...", nargs=-1, envvar="QUORATE_MODULES")
@option(
    "--exec",
    "commands",
    variable="QUORATE_EXEC",
    type=_Lines(),
    multiple=True,
    metavar="TYPE=COMMAND",
    help="Run COMMAND for each task of TYPE, with the task's data as JSON on its standard input."
    " Repeat it for further types, or give one on each line of the variable.",
)
@url_option_without_login
@option(
    "--workers",
    variable="QUORATE_WORKER_PROCESSES",
    type=click.IntRange(1, WORKERS_MAX),
    default=1,
    help="Number of worker processes, to use several cores. The other options apply to each.",
)
@option(
    "--slots",
    variable="QUORATE_SLOTS",
    type=click.IntRange(1, SLOTS_MAX),
    help="Concurrency: the number of tasks to run at once; by default 4, and 100 more for async "
    "handlers.",
)
@option(
    "--lease-ahead",
    variable="QUORATE_LEASE_AHEAD",
    type=bool,
    metavar="on|off",
    default="on",
    help="Prefetch up to 200 ms worth of short tasks while all slots are busy.",
)
@option(
    "--queues",
    variable="QUORATE_QUEUES",
    help="Queues to consume, comma-separated; by default, `default` and the queues of the "
    "handlers.",
)
@option(
    "--tags",
    variable="QUORATE_TAGS",
    default="",
    help="Tags of this worker, comma-separated. A task runs only on workers with all tags that "
    "it requires.",
)
@option(
    "--name",
    variable="QUORATE_NAME",
    help="Name shown in `quorate workers`; by default host name and process id.",
)
@option(
    "--code-version",
    variable="QUORATE_CODE_VERSION",
    help="Version of your code, such as a commit; shown with the worker and the tasks it ran.",
)
@option(
    "--drain-seconds",
    variable="QUORATE_DRAIN_SECONDS",
    type=Number(0, SECONDS_MAX),
    default=20.0,
    help="Graceful shutdown: seconds that tasks may still run after SIGTERM. Unfinished tasks "
    "then return to their queues.",
)
@option(
    "--process-runs-max",
    variable="QUORATE_PROCESS_RUNS_MAX",
    type=click.IntRange(1, RUNS_MAX),
    help="Replace a handler subprocess (process=True) after it has run this many tasks;"
    " default: never.",
)
@option(
    "--process-memory-bytes-max",
    variable="QUORATE_PROCESS_MEMORY_BYTES_MAX",
    type=Size(1, BYTES_MAX),
    help="Replace a handler subprocess (process=True) if it uses more than this many bytes of"
    " memory after a task; default: no limit.",
)
@option(
    "--restart-when-blocked",
    variable="QUORATE_RESTART_WHEN_BLOCKED",
    type=click.IntRange(1, SLOTS_MAX),
    help="Restart when this many slots are blocked by handlers that do not stop, and kill a frozen"
    " worker; default: never.",
)
@option(
    "--liveness-file",
    variable="QUORATE_LIVENESS_FILE",
    type=FILE,
    help="File that is locked while the worker is frozen, so that `flock -n FILE true` fails.",
)
@option(
    "--keep-logs",
    variable="QUORATE_KEEP_LOGS",
    is_flag=True,
    help="Store the last 64 KiB of what handlers log with each task, for `quorate task` and the "
    "dashboard. `quorate up` turns this on.",
)
@option(
    "--burst",
    variable="QUORATE_BURST",
    is_flag=True,
    help="Exit once nothing runs and none of this worker's tasks is due, as for cron or CI.",
)
@click.option(
    "--no-processes",
    "avoids_processes",
    is_flag=True,
    help="Run handlers with process=True on threads, so that breakpoint() works in them.",
)
@click.option(
    "--reload", "wants_reload", is_flag=True, help="Restart the worker when a Python file changes."
)
@click.option(
    "--check",
    "wants_check",
    is_flag=True,
    help="Only import the modules, and report mistakes and handlers that would be left out.",
)
@log_level_option
def worker(
    *, modules: tuple[str, ...], commands: tuple[str, ...], wants_check: bool, **options: Any
) -> int:
    """Run a worker, which executes tasks, until SIGTERM or Ctrl-C.

    MODULE contains @task handlers and is imported from Python's path or the working directory.
    'shop.*', with the quotes, names the package shop and all its modules.

    Without a MODULE or --exec, the worker runs the built-in types process, calculate, echo, sleep,
    fail and noop. QUORATE_MODULES can name modules too, separated by spaces.
    """
    process = ProcessOptions(*map(options.pop, ProcessOptions._fields))
    settings = settings_of(process, **options)
    programs_of(commands, options["url"])  # Otherwise each worker would report a mistake.
    configure_logging(settings.name, level=process.log_level)
    mark_all_records()
    number_single_worker()
    if not wants_check:
        if (status := start_processes(process, settings, lambda: modules)) is not None:
            return status
        if "url" not in after_import():  # A flag also holds for what the import submits.
            adopt_cluster(parse_urls(settings.urls), {})
    process_exit = ProcessExit()
    with _hint_at_quotes() if commands else nullcontext():
        others = load_overlooked(modules)
        settings = _settings_after_import(process, options)
        handlers = _load(modules, others, settings.queues) if modules or not commands else {}
    programs = programs_of(commands, str(settings.urls))
    if shared := handlers.keys() & programs.keys():
        raise ConfigurationError(f"--exec: a module has a handler for {min(shared)!r} already")
    handlers |= programs
    surroundings = surroundings_in(modules, handlers.values(), queues=settings.queues)
    if wants_check:
        warn_of_misspelt()
        describe(handlers, settings)
        declared_in(load_objects(modules))
        limit_wait_for_threads(partial(exit_now, 0))
        return 0
    declarer = Declarer(load_objects(modules), shlex.join(("quorate", "apply", *modules)))
    process_exit.status = serve(handlers.values(), settings, surroundings, declarer)
    return process_exit.status


def _settings_after_import(process: ProcessOptions, options: dict[str, Any]) -> WorkerSettings:
    """Read the variables again, and let `configure` give what neither they nor a flag have."""
    earlier, late = click.get_current_context().params, after_import()
    is_supervised = worker_number() is not None
    for each in worker.params:
        is_early = each.name in _EARLY or (is_supervised and each.name == "drain_seconds")
        if is_early and each.name in late and late.pop(each.name) != earlier[each.name]:
            log.warning("%s is read before the import: use %s", each.envvar, each.opts[0])
    if late.get("log_level", process.log_level) != process.log_level:
        logging.root.setLevel(late["log_level"].upper())
    settings = settings_of(process, **{name: late.get(name, options[name]) for name in options})
    urls, configured = parse_urls(settings.urls), sources.configured
    if configured.urls and set(urls).isdisjoint(configured.urls):
        log.warning("--url names another cluster than `configure`, to which handlers submit")
    else:
        own = {name: value for name, value in asdict(Credentials.given()).items() if value}
        credentials = configured.overridden(cast("ClientOptions", own)).credentials
        settings = replace(settings, **asdict(credentials))
    adopt_cluster(urls, {})
    return settings


def _load(
    modules: Sequence[str], others: Sequence[Handler[..., Any]], queues: Sequence[str] | None
) -> dict[str, Handler[..., Any]]:
    """Collect the handlers to serve, and warn about the *others* that the import has defined."""
    overlooked = [other for other in others if queues is None or queue_of(other) in queues]
    caveat = "unless other workers serve them, "
    warn_of_overlooked("this worker does not serve", overlooked, modules, caveat=caveat)
    handlers = without_stubs(load_handlers(modules or (BUILT_IN,)))
    warn_of_src(handlers)
    log_other_queues(handlers, modules, queues)
    return handlers


@contextmanager
def _hint_at_quotes() -> Iterator[None]:
    try:
        yield
    except ConfigurationError as error:
        hint = "If that is an argument of a command, write --exec 'TYPE=COMMAND', with the quotes"
        raise ConfigurationError(f"{str(error).rstrip('.')}. {hint}") from error.__cause__


def start_processes(
    process: ProcessOptions, settings: WorkerSettings, modules: Callable[[], Iterable[str]]
) -> int | None:
    """If the options ask for it, run this command in child processes, and return the exit status.

    Otherwise, and in those children, return None. The caller then runs the worker with `serve`.
    """
    prepare_log_output()
    liveness_file = create_liveness_file(process.liveness_file) if process.liveness_file else None
    kills = settings.restart_when_blocked is not None
    if worker_number() is None:
        if process.wants_reload and (status := _reloading_status(modules())) is not None:
            return status
        # A container would end with the worker that its watchdog kills.
        # On Windows, a process cannot restart itself.
        if process.workers > 1 or (kills and (is_first_command() or not IS_POSIX)):
            parse_urls(settings.urls)  # Otherwise each worker would report a mistake.
            return supervise(process.workers, drain_seconds=settings.drain_seconds)
    watch_process(settings.name, kills_when_frozen=kills, liveness_file=liveness_file)
    return None


def _reloading_status(modules: Iterable[str]) -> int | None:
    from quorate.worker.processes.reloading import run_reloading  # noqa: PLC0415 - A slow import.

    return run_reloading(modules)


def settings_of(
    process: ProcessOptions,
    *,
    url: str | Iterable[str],
    name: str | None,
    queues: str | None,
    tags: str,
    code_version: str | None,
    avoids_processes: bool = False,
    **others: Any,
) -> WorkerSettings:
    """Return the settings of a worker from the options of the command."""
    if process.wants_reload and others.get("burst"):
        raise ConfigurationError("--burst cannot be combined with --reload")
    if name and process.workers > 1 and (number := worker_number()):
        name = f"{name}-{number}"
    return WorkerSettings(
        urls=url,
        name=name or default_name(),
        queues=None if queues is None else tuple(map(_queue_name, _split(queues))),
        tags=_split(tags),
        code_version=code_version or None,
        uses_processes=not avoids_processes,
        **others,
    )


def serve(
    handlers: Iterable[Handler[..., Any]],
    settings: WorkerSettings,
    surroundings: Surroundings | None = None,
    declarer: Declarer | None = None,
) -> int:
    """Run a worker until a signal, and return the exit status."""
    warn_of_misspelt()
    log.info("serving %s", ", ".join(map(without_password, parse_urls(settings.urls))))
    start_tracing(WORKER, settings.name)
    collect_less_often()
    handlers = list(handlers)
    resources, middleware, declared = surroundings or Surroundings([], [])
    limits = list(declarations_in([*declared, *handlers]))
    task_worker = Worker(
        handlers, settings, resources=resources, middleware=middleware, limits=limits
    )
    if declarer is not None and declarer.modules:
        task_worker._runner.hold()
        if any(handler.require_encryption for handler in handlers):
            task_worker._runner.creations["the rules on encryption"] = declarer.set_new_rules
    mark_all_records()
    try:
        restarts = run(_work(task_worker, settings, declarer), new_users_loop)
    except BaseException:
        kill_abandoned()
        raise
    if restarts:
        _restart()
    return 0


async def _work(task_worker: Worker, settings: WorkerSettings, declarer: Declarer | None) -> bool:
    """Run the worker, and return whether this process must restart."""
    status, restarts = 1, False  # What `finally` uses if the worker raises.
    is_supervised = worker_number() is not None
    if IS_POSIX or is_supervised:  # On Windows, a process cannot restart itself.
        restarter.set(Restarter())
    # A signal to all processes reaches a child twice, so its parent counts them.
    is_child = is_supervised or has_reloader()
    if is_child:
        stopping, _second_signal = stop_signals()
    else:
        stopping = stop_signal(end_at_next_interrupt)
    background = [
        asyncio.create_task(_stop_when(stopping, task_worker, settings.drain_seconds)),
        asyncio.create_task(keep_ticking()),
        asyncio.create_task(_declare(task_worker, settings, declarer)),
    ]
    try:
        with log_thread():
            await task_worker.run()
        if not (stopping.is_set() or task_worker.wants_restart):
            announce_drained()
        status = 0
        restarts = task_worker.wants_restart and not (stopping.is_set() or is_supervised)
    except Exception:
        if settings.burst:  # A replacement would fail too, and the command would never end.
            announce_drained()
        raise
    else:
        return restarts
    finally:
        kill_abandoned_multiprocessing()
        limit_wait_for_threads(_restart if restarts else partial(exit_now, status))
        for task in background:
            task.cancel()
        await asyncio.wait(background)


async def _stop_when(stopping: asyncio.Event, task_worker: Worker, drain_seconds: float) -> None:
    await stopping.wait()
    if worker_number() or has_reloader():  # The parent gets the SIGHUP of a terminal.
        leave_terminal()
    else:
        systemd.ask_for_time(drain_seconds + CLOSE_SECONDS)
    task_worker.stop()


async def _declare(
    task_worker: Worker, settings: WorkerSettings, declarer: Declarer | None
) -> None:
    if declarer is not None and declarer.modules:
        await task_worker.joined()  # The cluster answers, and missing limits have been created.
        runner = task_worker._runner
        async with Client(settings.urls, **asdict(runner._credentials)) as client:
            await declarer.follow(client, runner.registered_id, runner.release)


def _restart() -> None:
    """Restart this command with `exec`, which also ends all handler threads."""
    cancel_alarm()  # A timer would survive `exec`.
    finish()
    sys.stdout.flush()
    sys.stderr.flush()
    kill_abandoned()
    os.execv(sys.executable, [sys.executable, *sys.orig_argv[1:]])  # noqa: S606 - Reruns our own command line.


def _queue_name(text: str) -> str:
    try:
        return field_types.name().read(text)
    except field_types.Invalid as invalid:
        raise ConfigurationError(f"queues: each name {invalid.errors[0][1]}") from None


def _split(text: str) -> tuple[str, ...]:
    return tuple(filter(None, (part.strip() for part in text.split(","))))
