"""The application of `quorate up --app`: checks its modules, and applies their declarations.

It does not import the application: `application_process.py` does.
"""

from __future__ import annotations

import json
from collections.abc import Mapping, Sequence
from typing import Any

from quorate.cli.up.narration import Narrator
from quorate.node.local.cluster import LocalCluster
from quorate.runtime.child_process import Child

_PROGRAM = ("quorate.cli.up.application_process",)
_NAME = "app"  # The name of that process in the output, and of its log.


class Application:
    """The modules that the workers of a local cluster run."""

    def __init__(self, cluster: LocalCluster, narrator: Narrator) -> None:
        self.example: Mapping[str, Any] | None = None  # The body of a task that a handler accepts.
        self._cluster = cluster
        self._narrator = narrator

    async def apply(self, *, prints_unchanged: bool) -> bool:
        """Import the modules, apply and prune their declarations; return whether they can run."""
        report = await self._report()
        if "broken" in report:
            self._narrator.say("app_failed", f"The application cannot run:\n{report['broken']}")
            return False
        self.example = report["example"]
        changed = [row for row in report["changes"] if row["change"] != "unchanged"]
        self._print_changes(report["changes"] if prints_unchanged else changed)
        if reason := report.get("unapplied"):
            self._narrator.say("schedules_failed", f"The declarations were not applied: {reason}")
        return True

    def print_waiting(self) -> None:
        """Say why no worker runs."""
        self._narrator.say("waiting", "No worker runs until a file changes.")

    async def _report(self) -> dict[str, Any]:
        settings = self._cluster.settings
        logs = settings.data / "logs"
        file = logs / f"{_NAME}.json"
        child = await Child.start(
            _NAME,
            (str(file), ",".join(self._cluster.urls), *settings.modules),
            log=logs / f"{_NAME}.log",
            on_line=self._narrator.line,
            on_exit=lambda _name, _status: None,
            program=_PROGRAM,
        )
        try:
            status = await child.wait()
            if status or not file.exists():
                return {"broken": f"its import ended the process with status {status}"}
            report: dict[str, Any] = json.loads(file.read_text(encoding="utf-8"))
            return report
        finally:
            await child.kill()
            file.unlink(missing_ok=True)

    def _print_changes(self, changes: Sequence[Mapping[str, Any]]) -> None:
        for kind in ("limit", "queue", "schedule"):
            rows = [row for row in changes if row["kind"] == kind]
            names = ", ".join(f"{row['name']} ({row['change']})" for row in rows)
            if rows:
                self._narrator.say(f"{kind}s", f"{kind.title()}s: {names}.", **{f"{kind}s": rows})
