"""The process in which `quorate up --app` imports the application and applies its declarations.

`application.py` runs it with the file for its report, the nodes' URLs and the modules. It is a
separate process, because a module may start threads, open connections, and be edited meanwhile.
"""

from __future__ import annotations

import asyncio
import json
import os
import sys
from pathlib import Path
from typing import Any

from quorate.base.errors import ConfigurationError, QuorateError
from quorate.cli.applying import ApplyOptions, apply_declarations
from quorate.cli.main import prepare_process
from quorate.cli.tracebacks import traceback_text
from quorate.cli.up.examples import example_task
from quorate.client.client import Client
from quorate.runtime.terminal import prepare_log_output
from quorate.worker.loading.declared import declared_in, load_objects
from quorate.worker.loading.handlers import load_handlers
from quorate.worker.loading.unserved import without_stubs
from quorate.worker.schedules import Stated


def report_on(urls: str, modules: list[str]) -> dict[str, Any]:
    """Import and apply the modules. The report has `broken` if no worker could run them."""
    try:
        handlers = without_stubs(load_handlers(modules))
        declared = declared_in(load_objects(modules)).values()
    except ConfigurationError as error:
        return {"broken": str(error)}
    except Exception as error:  # noqa: BLE001 - A module may raise anything.
        return {"broken": traceback_text(error)}
    report: dict[str, Any] = {"changes": []}
    scheduled = {item.value.task.type for item in declared if isinstance(item.value, Stated)}

    async def apply() -> None:
        application = os.environ.get("QUORATE_APPLICATION")
        # This cluster was started for these modules, so what they own in it is theirs.
        owners = ApplyOptions(application=application).owners(modules)
        options = ApplyOptions(prune=True, application=application, taken_over=tuple(owners))
        async with Client(urls) as client:
            async for change in apply_declarations(client, load_objects(modules), options):
                report["changes"].append(change._asdict())
            scheduled.update(schedule["task"]["type"] for schedule in await client.schedules())

    try:
        asyncio.run(apply())
    except QuorateError as error:
        report["unapplied"] = str(error)
    return report | {"example": example_task(handlers.values(), scheduled=scheduled)}


if __name__ == "__main__":
    prepare_process()
    prepare_log_output()
    file, nodes, *names = sys.argv[1:]
    Path(file).write_text(json.dumps(report_on(nodes, names)), encoding="utf-8")
    os._exit(0)  # The application's threads must not keep the process alive.
