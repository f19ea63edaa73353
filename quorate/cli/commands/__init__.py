"""The `quorate` command line. Each command's module is imported only when the command is used.

Expected errors print one line to standard error.
"""

from __future__ import annotations

import errno
import gc
import importlib
import importlib.metadata
import io
import logging
import os
import sys
from typing import NamedTuple

import click
from click.shell_completion import shell_complete

from quorate.base.errors import ConfigurationError, QuorateError
from quorate.base.system.support import IS_POSIX, require_posix
from quorate.cli.commands.repeats import check_repeats
from quorate.cli.main import INTERRUPTED
from quorate.cli.tracebacks import traceback_text
from quorate.client.errors import RequestRefused
from quorate.runtime.terminal import echo, echo_text, escaped, prepare_command_output

# Other packages, such as `chaos`, add commands through this entry point group.
ENTRY_POINTS = "quorate.commands"
# Summaries of the commands from other packages, so that `quorate --help` need not import them.
SUMMARIES = {"chaos": "Run fault-injection tests", "lab": "Run a cluster and inject faults by hand"}
COMPLETION_VARIABLE = "_QUORATE_COMPLETE"  # Click's shell completion sets this variable.
UNPROCESSABLE = 422  # The HTTP status of a request with an invalid field.
UNWRITABLE = frozenset({errno.EBADF, errno.EDQUOT, errno.EFBIG, errno.EIO, errno.ENOSPC})


class Spec(NamedTuple):
    """Where a command is defined in this package, and its summary for `quorate --help`."""

    module: str
    attribute: str
    summary: str


COMMANDS = {
    "up": Spec("up", "up", "Run a local cluster: nodes and workers on this host"),
    "node": Spec("node", "node", "Run one node of a cluster"),
    "gateway": Spec("gateway", "gateway", "Run a gateway that forwards requests to the nodes"),
    "worker": Spec("worker", "worker", "Run a worker, which executes tasks"),
    "submit": Spec("submit", "submit", "Submit (enqueue) a task, or a file of tasks"),
    "task": Spec("tasks", "show_task", "Show one task, or its events, steps or children"),
    "step": Spec("workflows", "await_step", "Wait for a step of a workflow, and print its result"),
    "output": Spec("following", "follow_output", "Follow the values that a task emits"),
    "tasks": Spec("tasks", "list_tasks", "List tasks, newest first"),
    "errors": Spec("errors", "list_errors", "Show what has failed, since when and for whom"),
    "workflows": Spec("workflows", "list_waits", "Count blocked workflows by type and step"),
    "types": Spec("statistics", "types", "Show failures and durations by type and code version"),
    "tenants": Spec("tenants", "tenants", "Show failures and durations by tenant, or erase one"),
    "signal": Spec("workflows", "send_signal", "Send a signal to a task"),
    "send": Spec(
        "workflows", "send_message", "Signal a unique task, and start it if there is none"
    ),
    "cancel": Spec("task_actions", "cancel", "Cancel tasks"),
    "resume": Spec("resume", "resume", "Continue failed tasks, workflows and their children"),
    "retry": Spec("resume", "retry", "Another name of resume"),
    "run-now": Spec("task_actions", "run_now", "End the backoff of retrying tasks"),
    "copy": Spec("copies", "copy", "Submit completed tasks once more, as new tasks"),
    "wake": Spec("task_actions", "wake", "Let blocked workflows replay with changed code"),
    "delete": Spec("task_actions", "delete", "Delete tasks permanently"),
    "queues": Spec("queues", "queues", "List queues; limit, pause, resume or purge one"),
    "limits": Spec("limits", "limits", "List the limits that tasks share; set or delete one"),
    "schedules": Spec(
        "schedules", "schedules", "List, change or apply the schedules of periodic tasks"
    ),
    "store": Spec("store", "store", "List, read, write and watch the keys of the store"),
    "apply": Spec("apply", "apply", "Set the limits, queues and schedules that code declares"),
    "check": Spec("check", "check", "Try new code against the tasks that wait in the cluster"),
    "replay": Spec("replay", "replay", "Run one task in this terminal, or in the debugger"),
    "codegen": Spec("codegen", "codegen", "Write the types of tasks as TypeScript or JSON Schema"),
    "dlq": Spec("dead_letters", "dlq", "List, retry or delete the tasks in the dead-letter queue"),
    "workers": Spec("workers", "workers", "List workers, or drain one"),
    "publish": Spec("topics", "publish", "Send a message to the subscribers of a topic"),
    "subscribe": Spec("topics", "subscribe", "Follow the messages of topics"),
    "events": Spec("events", "events", "Follow the events of tasks, queues and workers"),
    "monitor": Spec("events", "monitor", "Follow the commands in the replicated log"),
    "keys": Spec("events", "keys", "Count the stored records by kind"),
    "backup": Spec("backup", "backup", "Save a copy of all data as a file"),
    "restore": Spec("backup", "restore", "Make a node's data directory from a backup"),
    "resubmit": Spec("resubmit", "resubmit", "Submit the tasks of a backup that the cluster lacks"),
    "maintenance": Spec("maintenance", "maintenance", "Hold the cluster, or refuse a task type"),
    "operations": Spec("operations", "operations", "List running bulk operations, or cancel one"),
    "audit": Spec("audit", "audit", "List the audit trail: who did what, and when"),
    "login": Spec("login", "login", "Log in with your company's OpenID Connect provider"),
    "logout": Spec("login", "logout", "Delete your login from this host"),
    "whoami": Spec("login", "whoami", "Show your name and roles"),
    "token": Spec("token", "token", "Create access tokens for the HTTP API"),
    "encryption-key": Spec("encryption_key", "encryption_key", "Print a key for encrypted values"),
    "cluster": Spec("cluster", "cluster", "Show the nodes; add, remove, restart or upgrade them"),
    "doctor": Spec("doctor", "doctor", "Check the cluster, and say what to do"),
}
# The headings of `quorate --help`, with their commands.
GROUPS = {
    "Run Quorate": ("up", "node", "worker", "gateway"),
    "Submit and change tasks": (
        "submit",
        "signal",
        "send",
        "cancel",
        "resume",
        "retry",
        "run-now",
        "copy",
        "wake",
        "delete",
        "dlq",
        "operations",
    ),
    "Inspect tasks": (
        "tasks",
        "task",
        "step",
        "output",
        "errors",
        "workflows",
        "types",
        "tenants",
        "events",
    ),
    "Control when tasks run": ("apply", "queues", "limits", "schedules", "workers"),
    "Work with your code": ("check", "replay", "codegen"),
    "Store and topics": ("store", "publish", "subscribe"),
    "Log in": ("login", "logout", "whoami"),
    "Operate the cluster": (
        "cluster",
        "doctor",
        "token",
        "audit",
        "encryption-key",
        "maintenance",
        "backup",
        "restore",
        "resubmit",
        "monitor",
        "keys",
    ),
    "Test with faults": tuple(SUMMARIES),
}
POSIX_COMMANDS = set(SUMMARIES)  # They freeze processes, and use Unix sockets.
OTHERS_HEADING = "Other commands"  # The heading for the commands of other packages.
# Commands that people expect, and what to say instead.
HINTS = {
    "logs": "`quorate task ID` shows a task with its logs, if its worker has --keep-logs.",
    "result": "`quorate task ID` shows a task with its result.",
    "status": "`quorate task ID` shows a task, and `quorate cluster` the nodes.",
    "steps": "`quorate task ID --steps` shows the steps of a task.",
    "tree": "`quorate task ID --tree` shows a task with its children.",
}

EXIT_STATUSES = """
\b
Exit status:   0  success, or the reader of the output has stopped early
               1  failure; the last line on standard error says why
               2  wrong usage, an invalid field, or a script without --yes
             130  interrupted, or not confirmed
"""


class LazyGroup(click.Group):
    """A group that imports a command only when it is used: `quorate --version` imports none."""

    def list_commands(self, _context: click.Context) -> list[str]:
        return [*COMMANDS, *sorted(_plugin_commands())]

    def get_command(self, context: click.Context, name: str) -> click.Command | None:
        if name in POSIX_COMMANDS:
            if context.resilient_parsing and not IS_POSIX:
                return None  # Shell completion leaves it out.
            require_posix(f"the command {name}")
        spec = COMMANDS.get(name)
        if spec is None:
            entry = _plugin_commands().get(name)
            return None if entry is None else _as_command(entry.load())
        module = importlib.import_module(f"{__name__}.{spec.module}")
        return _as_command(getattr(module, spec.attribute))

    def resolve_command(
        self, context: click.Context, arguments: list[str]
    ) -> tuple[str | None, click.Command | None, list[str]]:
        name = arguments[0]
        if name in HINTS and not context.resilient_parsing and name not in _plugin_commands():
            context.fail(f"No such command {name!r}. {HINTS[name]}")
        resolved_name, command, rest = super().resolve_command(context, arguments)
        if command is not None and not context.resilient_parsing:
            check_repeats(command, rest)
        return resolved_name, command, rest

    def format_commands(self, _context: click.Context, formatter: click.HelpFormatter) -> None:
        summaries = {name: spec.summary for name, spec in COMMANDS.items()}
        for name, entry in sorted(_plugin_commands().items()):
            summaries[name] = SUMMARIES.get(name) or _as_command(entry.load()).get_short_help_str()
        width = max(map(len, summaries))  # The summaries of all groups begin in the same column.
        # Each group removes its commands from `summaries`, so the last one gets those that remain.
        for heading, names in {**GROUPS, OTHERS_HEADING: tuple(summaries)}.items():
            rows = [(name.ljust(width), summaries.pop(name)) for name in names if name in summaries]
            if rows:
                with formatter.section(heading):
                    formatter.write_dl(rows)


class _Verbatim(io.StringIO):
    def isatty(self) -> bool:
        return True  # Otherwise Click strips escape sequences, which the user should see.


class _WarningFormatter(logging.Formatter):
    def format(self, record: logging.LogRecord) -> str:
        return escaped(super().format(record))


@click.group(
    cls=LazyGroup,
    context_settings={"help_option_names": ["-h", "--help"], "max_content_width": 100},
    epilog=EXIT_STATUSES,
)
@click.version_option(package_name="quorate", message="quorate %(version)s")
def quorate() -> None:
    """Quorate is a durable, replicated task queue.

    Try it with `quorate up --demo`. `quorate COMMAND --help` describes a command.
    """
    # Click has imported the command by now, but none of the user's code. Without this call, Python
    # would spend a fifth of a short command's time on freeing these modules at exit.
    gc.freeze()
    gc.enable()  # See `main`.


def run() -> int:
    """Run the command line and return the exit status."""
    _prepare_output()
    try:
        return _run()
    except click.ClickException as error:
        buffer = _Verbatim()
        error.show(buffer)
        echo_text(buffer.getvalue().rstrip("\n"), err=True)
        return error.exit_code
    except ConfigurationError as error:
        return _report_error(error, status=2)
    except RequestRefused as error:
        from quorate.cli import logins  # noqa: PLC0415 - `quorate --help` does not need it.

        message = f"{error}; run `quorate login` again" if logins.is_refused(error) else error
        return _report_error(message, status=2 if error.status == UNPROCESSABLE else 1)
    except QuorateError as error:
        return _report_error(error, status=1)
    except click.Abort:
        return INTERRUPTED
    except UnicodeEncodeError as error:
        if error.encoding != "utf-8":
            raise
        return _report_error(f"an argument is not UTF-8: {error.object!r}", status=2)
    except BrokenPipeError:
        _discard_output()
        return 0  # The program that reads the output, such as `head`, has closed the pipe.
    except OSError as error:
        if error.errno not in UNWRITABLE:
            raise
        _discard_output()
        return _report_error(f"cannot write the output: {error.strerror}", status=1)


def _prepare_output() -> None:
    prepare_command_output()
    # Python itself prints tracebacks, and the warnings of commands that keep no log.
    sys.excepthook = _print_traceback
    if logging.lastResort is not None:
        logging.lastResort.setFormatter(_WarningFormatter("quorate: %(message)s"))


def _print_traceback(_kind: object, error: BaseException, _traceback: object) -> None:
    echo_text(traceback_text(error), err=True)


def _run() -> int:
    """Run the command without Click's own `main`, which would treat a closed pipe as a failure."""
    if instruction := os.environ.get(COMPLETION_VARIABLE):
        return shell_complete(quorate, {}, "quorate", COMPLETION_VARIABLE, instruction)
    try:
        with quorate.make_context("quorate", sys.argv[1:]) as context:
            status = quorate.invoke(context)
    except click.exceptions.Exit as done:
        return done.exit_code
    return status if isinstance(status, int) else 0


def _discard_output() -> None:
    """Discard unwritten output, so that the interpreter's final flush does not fail again."""
    os.dup2(os.open(os.devnull, os.O_WRONLY), sys.stdout.fileno())


def _report_error(error: object, *, status: int) -> int:
    echo(f"quorate: {error}", err=True)
    return status


def _plugin_commands() -> dict[str, importlib.metadata.EntryPoint]:
    return {entry.name: entry for entry in importlib.metadata.entry_points(group=ENTRY_POINTS)}


def _as_command(loaded: object) -> click.Command:
    assert isinstance(loaded, click.Command)
    return loaded
