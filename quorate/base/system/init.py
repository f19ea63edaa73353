"""An init for containers that have none: it passes signals on to a command, and reaps orphans.

Linux drops each signal for which process 1 has no handler yet, and makes that process the parent of
all orphans. A worker cannot reap them itself, because it would take the exit statuses that its
handlers wait for.

The init starts the command again as its child. That would lose what a debugger, an instrumentation
or a program such as `manage.py` has set up in the process, so only a plain `quorate` gets the init.

This file also runs as a script, so it imports only the standard library.
"""

import contextlib
import os
import signal
import sys

_VARIABLE = "QUORATE_INIT"  # The init sets it for its child.
_OFF_VARIABLE = "QUORATE_NO_INIT"
_FALSE = {"", "0", "false", "no", "off"}
_PLAIN_OPTIONS = {"-B", "-E", "-I", "-O", "-OO", "-P", "-m", "-s", "-u"}  # Of Python.
_KILLED = 128  # Plus the number of the signal, as in shells.

if sys.platform == "win32":

    def is_first_command() -> bool:
        """No process has the id 1."""
        return False

    def run_under_init() -> None:
        """No process has the id 1."""

    def end_at_sigterm() -> None:
        """No process has the id 1."""

else:

    def is_first_command() -> bool:
        """Whether the container ends with this process."""
        return os.getpid() == 1 or (os.getppid() == 1 and _VARIABLE in os.environ)

    def run_under_init() -> None:
        """If a plain `quorate` is process 1, become the init, and start it again as the child."""
        if os.getpid() != 1:
            return
        if os.environ.get(_OFF_VARIABLE, "").lower() not in _FALSE or not _is_plain_command():
            end_at_sigterm()
            return
        # Blocked signals are not dropped, and stay pending through `exec`.
        signal.pthread_sigmask(signal.SIG_BLOCK, signal.valid_signals())
        os.execv(sys.executable, [sys.executable, "-PS", __file__, *sys.orig_argv[1:]])  # noqa: S606 - This file.

    def end_at_sigterm() -> None:
        """Let SIGTERM end process 1 as it ends any other, until the command sets its handler."""
        if os.getpid() == 1 and signal.getsignal(signal.SIGTERM) is signal.SIG_DFL:
            with contextlib.suppress(ValueError):  # This is not the main thread.
                signal.signal(signal.SIGTERM, lambda number, _frame: os._exit(_KILLED + number))

    def _is_plain_command() -> bool:
        """Whether Python was started to run `quorate`, and has run no other program's code before.

        A debugger or a profiler is named on Python's command line. An instrumentation is not: it
        has Python import a `sitecustomize` module, or another one from a `.pth` file.
        """
        # The words between `python` and the program's own arguments, such as `-u -m quorate`.
        *options, program = sys.orig_argv[1 : len(sys.orig_argv) - len(sys.argv) + 1] or [""]
        return (
            program.rpartition("/")[2] == "quorate"
            and all(option in _PLAIN_OPTIONS for option in options)
            and not any(map(_is_foreign, list(sys.modules)))
        )

    def _is_foreign(module: str) -> bool:
        package = module.partition(".")[0]
        # The modules with which installers set up an environment begin with an underscore.
        if package in sys.stdlib_module_names or package.startswith(("_", "quorate")):
            return False
        file = getattr(sys.modules[module], "__file__", None)  # A namespace package has no code.
        # Debian has a `sitecustomize` of its own in the standard library.
        return file is not None and file != f"{os.__file__.rpartition('/')[0]}/sitecustomize.py"

    def _exec_command(arguments: list[str]) -> None:
        """Execute the command in a new session, so that it gets Ctrl-C and group signals once."""
        os.setsid()
        # Python's handler might not run before `exec`.
        signal.signal(signal.SIGINT, signal.SIG_DFL)
        signal.pthread_sigmask(signal.SIG_SETMASK, ())
        os.execve(sys.executable, [sys.executable, *arguments], {**os.environ, _VARIABLE: "yes"})  # noqa: S606 - Our own command line.

    def _run(arguments: list[str]) -> int:
        """Be the init until the command ends. All signals are blocked, so `sigwait` gets them."""
        signal.signal(signal.SIGCHLD, signal.SIG_DFL)  # If it is ignored, no exit status is kept.
        command = os.fork()  # The command's process id; 0 in the child itself.
        if command == 0:
            _exec_command(arguments)
        while True:
            if (number := signal.sigwait(signal.valid_signals())) != signal.SIGCHLD:
                os.kill(command, number)
            while True:  # Reap all children that have ended.
                pid, wait_status = os.waitpid(-1, os.WNOHANG)
                if not pid:
                    break
                if pid == command:
                    status = os.waitstatus_to_exitcode(wait_status)
                    # A negative status is the number of the signal that has ended it.
                    return status if status >= 0 else _KILLED - status

    if __name__ == "__main__":
        sys.exit(_run(sys.argv[1:]))
