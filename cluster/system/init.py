"""An init for containers that have none: it passes signals on to a command, and reaps orphans.

Linux drops each signal for which process 1 has no handler yet, and makes that process the parent of
all orphans. A worker cannot reap them itself, because it would take the exit statuses that its
handlers wait for.

This file also runs as a script, so it imports only the standard library.
"""

import os
import signal
import sys

_VARIABLE = "QUORATE_INIT"
_KILLED = 128  # Plus the number of the signal, as in shells.

if sys.platform == "win32":

    def is_first_command() -> bool:
        """No process has the id 1."""
        return False

    def run_under_init() -> None:
        """No process has the id 1."""

else:

    def is_first_command() -> bool:
        """Whether the container ends with this process."""
        return os.getpid() == 1 or (os.getppid() == 1 and _VARIABLE in os.environ)

    def run_under_init() -> None:
        """If this is process 1, become the init, and start the same command again as its child."""
        if os.getpid() != 1:
            return
        # Blocked signals are not dropped, and stay pending through `exec`.
        signal.pthread_sigmask(signal.SIG_BLOCK, signal.valid_signals())
        os.execv(sys.executable, [sys.executable, "-PS", __file__, *_own_arguments()])  # noqa: S606 - This file.

    def _own_arguments() -> list[str]:
        """A script such as `manage.py` may have changed the working directory."""
        arguments = list(sys.orig_argv)
        script = len(arguments) - len(sys.argv)
        if arguments[script:] == sys.argv and not os.path.exists(sys.argv[0]):  # noqa: PTH110 - A slow import.
            arguments[script] = getattr(sys.modules["__main__"], "__file__", sys.argv[0])
        return arguments[1:]

    def _become(arguments: list[str]) -> None:
        """In a session of its own, the command gets Ctrl-C and signals to our group only once."""
        os.setsid()
        signal.signal(
            signal.SIGINT, signal.SIG_DFL
        )  # Python's handler might not run before `exec`.
        signal.pthread_sigmask(signal.SIG_SETMASK, ())
        os.execve(sys.executable, [sys.executable, *arguments], {**os.environ, _VARIABLE: "yes"})  # noqa: S606 - Our own command line.

    def _run(arguments: list[str]) -> int:
        signal.signal(signal.SIGCHLD, signal.SIG_DFL)  # If it is ignored, no exit status is kept.
        if not (command := os.fork()):
            _become(arguments)
        while True:
            if (number := signal.sigwait(signal.valid_signals())) != signal.SIGCHLD:
                os.kill(command, number)
            while (ended := os.waitpid(-1, os.WNOHANG))[0]:
                if ended[0] == command:
                    status = os.waitstatus_to_exitcode(ended[1])
                    return status if status >= 0 else _KILLED - status

    if __name__ == "__main__":
        sys.exit(_run(sys.argv[1:]))
