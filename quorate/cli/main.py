"""Entry point of the `quorate` command: set up `sys.path`, then run the command line.

It imports almost nothing at the top, so that a signal during the imports is not lost, and prints no
traceback.
"""

from __future__ import annotations

import gc
import importlib
import sys
from pathlib import Path

from quorate.base.system.init import run_under_init
from quorate.base.system.shells import read_single_quotes

INTERRUPTED = 130  # 128 + SIGINT, as in shells.
_SERVERS = {"worker", "node", "gateway", "up"}  # Other commands may need their terminal.


def main() -> None:
    """Run the command line and exit with its status."""
    try:
        if _SERVERS.intersection(sys.argv[1:2]):
            run_under_init()
        prepare_process()
        read_single_quotes()
        gc.disable()  # Until the command is imported. Collections would take a tenth of that time.
        sys.exit(importlib.import_module("quorate.cli.commands").run())
    except KeyboardInterrupt:  # Ctrl-C may also come during the imports.
        sys.exit(INTERRUPTED)


def prepare_process() -> None:
    """Tie this process to its parent if that asked for it, and let it find the user's modules."""
    from quorate.runtime.child_process import hold_on_to_parent  # noqa: PLC0415 - A slow import.

    hold_on_to_parent()
    _put_working_directory_last()


def _put_working_directory_last() -> None:
    # Handler modules are imported from the working directory. This directory is the last entry in
    # `sys.path`, so it cannot shadow Quorate or installed packages.
    try:
        here = str(Path.cwd())
    except FileNotFoundError:  # The directory was deleted, for example by a deployment.
        return
    sys.path[:] = [*(entry for entry in sys.path if entry not in {"", here}), here]
