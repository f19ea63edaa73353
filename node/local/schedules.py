"""Creates the schedules of the application that `quorate up --app` runs."""

from __future__ import annotations

import asyncio
import json
import sys

from quorate.node.local.cluster import LocalCluster
from quorate.node.local.narration import Narrator


async def apply_schedules(
    modules: tuple[str, ...], cluster: LocalCluster, narrator: Narrator
) -> None:
    """Create the schedules defined in *modules*, using a subprocess to import the modules."""
    command = ("-m", "quorate", "schedules", "apply", *modules, "--url", ",".join(cluster.urls))
    process = await asyncio.create_subprocess_exec(
        *(sys.executable, *command, "--json"),
        stdout=asyncio.subprocess.PIPE,
        stderr=asyncio.subprocess.PIPE,
    )
    try:
        output, errors = await process.communicate()
    finally:
        if process.returncode is None:
            process.kill()
    if process.returncode:
        reason = errors.decode(errors="replace").strip()
        narrator.say("schedules_failed", f"The schedules were not applied. {reason}")
        return
    rows = [json.loads(line) for line in output.splitlines()]
    if rows:
        names = ", ".join(f"{row['name']} ({row['change']})" for row in rows)
        narrator.say("schedules", f"Schedules: {names}.", schedules=rows)
