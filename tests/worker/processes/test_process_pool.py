"""Handlers in separate processes: their results, and that no process is left behind."""

from __future__ import annotations

import asyncio
import contextlib
import importlib
import os
import signal
import sys
from pathlib import Path
from typing import Any

import pytest

from quorate import Client
from quorate.base.errors import ConfigurationError
from quorate.base.system.process_status import status_of
from quorate.worker.context import Context, GiveUp, NotStarted
from quorate.worker.outcomes import ProcessFailedError
from quorate.worker.processes.process_pool import Processes
from quorate.worker.retry import Retry
from quorate.worker.tasks import task
from tests.processes import is_running
from tests.waiting import wait_until
from tests.worker.process_handlers import (
    broken,
    dies,
    dies_as_parent,
    exits,
    hangs,
    haunted,
    hopeless,
    infers,
    leaks,
    raises,
    remembered,
    tell,
    unspeakable,
    vanishes,
    where,
)
from tests.worker.working import working


@contextlib.asynccontextmanager
async def processes(**limits: int) -> Any:
    """Processes that end with the test."""
    made = Processes("test", **limits)
    try:
        async with asyncio.timeout(30):
            yield made
    finally:
        await made.close()


@pytest.mark.slow
async def test_a_handler_runs_in_a_process_that_serves_the_next_run_too() -> None:
    async with processes() as pool:
        first = await pool.run(where, Context(), {"_data": None})
        second = await pool.run(where, Context(), {"_data": None})

    assert first == second != os.getpid()


@pytest.mark.slow
async def test_a_process_is_replaced_after_its_last_run() -> None:
    async with processes(runs_max=2) as pool:
        pids = [await pool.run(where, Context(), {"_data": None}) for _ in range(3)]

    assert pids[0] == pids[1] != pids[2]


@pytest.mark.slow
async def test_a_ruined_process_is_replaced_although_it_completes_other_types() -> None:
    async with processes() as pool:
        ruined = set()
        for is_bad in (True, False, False):
            ruined.add(await pool.run(where, Context(), {"_data": None}))
            with pytest.raises(ProcessFailedError, match="device-side"):
                await pool.run(infers, Context(), {"is_bad": is_bad})

        fresh = await pool.run(infers, Context(), {"is_bad": False})

    assert len(ruined) == 1
    assert fresh not in ruined


@pytest.mark.slow
async def test_neither_snoozes_nor_scattered_failures_replace_a_process() -> None:
    async with processes() as pool:
        pids = []
        for what in (
            "",
            "error",
            "final",
            "snooze",
            "",
            "error",
            "",
            "final",
            "final",
            "error",
            "",
        ):
            with contextlib.suppress(ProcessFailedError, GiveUp, Retry):
                pids.append(await pool.run(raises, Context(), {"what": what}))

    assert pids[0] == pids[1] == pids[2] != pids[3]


@pytest.mark.slow
async def test_a_process_that_leaks_memory_is_replaced() -> None:
    async with processes(memory_bytes_max=200 << 20) as pool:
        before = await pool.run(where, Context(), {"_data": None})
        same = await pool.run(leaks, Context(), {"size_bytes": 1 << 20})
        leaking = await pool.run(leaks, Context(), {"size_bytes": 200 << 20})
        after = await pool.run(where, Context(), {"_data": None})

    assert before == same == leaking != after


def test_a_limit_below_one_is_refused() -> None:
    with pytest.raises(ConfigurationError, match=r"^process_runs_max must be at least 1, not 0$"):
        Processes("test", runs_max=0)


@pytest.mark.slow
async def test_runs_at_the_same_time_have_a_process_each() -> None:
    async with processes() as pool:
        runs = [pool.run(where, Context(), {"_data": None}) for _ in range(2)]

        assert len(set(await asyncio.gather(*runs))) == 2


@pytest.mark.slow
async def test_a_process_knows_its_run_and_tells_of_it() -> None:
    told: list[Any] = []
    context = Context(
        task_id="a",
        type="t",
        attempt=2,
        last_checkpoint=[1],
        on_progress=told.append,
        on_checkpoint=told.append,
    )
    async with processes() as pool:
        result = await pool.run(tell, context, {"steps": 2})

    assert (result, told) == (["a", "t", 2, [1]], [0, 1, {"row": 2}])


@pytest.mark.slow
async def test_what_is_left_of_an_earlier_run_says_nothing_of_the_next() -> None:
    told: list[Any] = []
    async with processes() as pool:
        await pool.run(remembered, Context(lease_token=1), {"_data": None})
        context = Context(lease_token=2, on_progress=told.append, on_checkpoint=told.append)
        await pool.run(haunted, context, {"_data": None})

    assert told == ["of this run"]


@pytest.mark.slow
@pytest.mark.parametrize(
    ("handler", "argument", "error"),
    [
        (broken, "no luck", ProcessFailedError("ValueError: no luck")),
        (hopeless, "no use", GiveUp("no use")),
        (exits, 3, ProcessFailedError("HandlerExitedError: sys.exit(3)")),
        (dies, 9, ProcessFailedError("the handler's process was killed by SIGKILL")),
        (dies_as_parent, 9, ProcessFailedError("the handler's process was killed by SIGKILL")),
        (
            vanishes,
            3,
            ProcessFailedError(
                "the handler's process exited with status 3 before the handler returned"
            ),
        ),
    ],
)
async def test_however_a_handler_fails_the_next_run_is_served(
    handler: Any, argument: Any, error: Exception
) -> None:
    async with processes() as pool:
        with pytest.raises(type(error)) as raised:
            await pool.run(handler, Context(), {handler.parameters[0].name: argument})
        assert await pool.run(where, Context(), {"_data": None}) != os.getpid()

    assert str(raised.value) == str(error)


@pytest.mark.slow
async def test_a_result_that_cannot_be_told_is_given_up() -> None:
    async with processes() as pool:
        with pytest.raises(GiveUp, match=r"the result cannot be reported: .*object"):
            await pool.run(unspeakable, Context(), {"_data": None})


@pytest.mark.slow
async def test_a_cancelled_run_is_killed_with_all_that_it_started(tmp_path: Path) -> None:
    path = tmp_path / "pids"

    async def begun() -> list[int]:
        return [int(word) for word in path.read_text().split()] if path.exists() else []

    async with processes() as pool:
        running = asyncio.create_task(pool.run(hangs, Context(), {"path": str(path)}))
        pids = await wait_until(begun, what="the handler to hang")

        running.cancel()
        await asyncio.wait([running])

    async def gone() -> bool:
        return not any(map(is_running, pids))

    assert running.cancelled()
    assert len(pids) == 2
    await wait_until(gone, what=f"processes {pids} to be gone")


async def test_a_handler_of_the_program_s_own_file_is_given_up() -> None:
    @task("own")
    def own(_context: Context, _data: Any) -> None: ...

    own.function.__module__ = "__main__"
    async with processes() as pool:
        with pytest.raises(GiveUp, match="move it to another module"):
            await pool.run(own, Context(), {"_data": None})


@pytest.mark.slow
@pytest.mark.parametrize("is_noticed", [True, False])
async def test_an_idle_process_that_died_is_replaced_and_fails_no_run(is_noticed):
    async def reaped():
        return status_of(dead) is None

    async with processes() as pool:
        dead = await pool.run(where, Context(), {"_data": None})
        os.kill(dead, signal.SIGKILL)
        if is_noticed:
            await wait_until(reaped, what="the process to be gone")

        assert await pool.run(where, Context(), {"_data": None}) != dead


@pytest.mark.parametrize(
    ("program", "reason"),
    [("/nowhere/python", "cannot start a process"), ("false", "status 1 before the handler began")],
)
async def test_a_process_that_does_not_start_costs_no_attempt(monkeypatch, program, reason):
    monkeypatch.setattr(sys, "executable", program)

    async with processes() as pool:
        with pytest.raises(NotStarted, match=reason):
            await pool.run(where, Context(), {"_data": None})


CHANGING = """
from quorate import task

@task("changing", process=True)
def changing():
    return "done"
"""


@pytest.mark.slow
async def test_a_process_that_cannot_import_the_handler_has_not_started_the_task(
    tmp_path, monkeypatch
):
    file = tmp_path / "changing_module.py"
    file.write_text(CHANGING)
    monkeypatch.syspath_prepend(tmp_path)
    changing = importlib.import_module("changing_module").changing
    mistakes = {
        "def broken(:": r"SyntaxError: .*changing_module\.py, line 1",
        "\nimport no_such_module": r"ModuleNotFoundError: .*changing_module\.py, line 2",
        "raise SystemExit(3)": "SystemExit: 3",
    }

    async with processes() as pool:
        for source, reason in mistakes.items():
            file.write_text(source)
            with pytest.raises(NotStarted, match=f"cannot import its modules: {reason}"):
                await pool.run(changing, Context(), {})
        file.write_text(CHANGING)

        assert await pool.run(changing, Context(), {}) == "done"


SLOW_TO_START = """
import os, time
from quorate import resource, task

@resource
def model():
    while not os.path.exists(__file__ + ".loaded"):
        time.sleep(0.01)
    yield "weights"

@task("predict", process=True, timeout=2, max_attempts=1)
def predict(context):
    return context.get(model)
"""


@pytest.mark.slow
async def test_the_start_of_a_process_does_not_count_towards_a_timeout(
    quorate_cluster, tmp_path, monkeypatch, caplog
):
    caplog.set_level("INFO", "quorate.worker.processes")
    (tmp_path / "slow_to_start.py").write_text(SLOW_TO_START)
    monkeypatch.syspath_prepend(tmp_path)
    predict = importlib.import_module("slow_to_start").predict

    async def waited_for_a_whole_timeout():
        task = await handle.task()
        return task["deliveries"] > 3 or task["status"] == "failed"

    async with Client(quorate_cluster.url) as client, working(quorate_cluster.url, predict):
        handle = await client.submit(predict)
        await wait_until(waited_for_a_whole_timeout, what="four leases")
        (tmp_path / "slow_to_start.py.loaded").touch()
        ended = await handle.ended(timeout=60)

    assert (ended["result"], ended["attempts"]) == ("weights", 0)
    assert "replacing handler process" not in caplog.text
