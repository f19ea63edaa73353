"""The rows of `growth.py`. Each function does *size* units of work, and returns their cost."""

from __future__ import annotations

import json
import sys
from collections.abc import Callable
from functools import partial
from pathlib import Path
from typing import Any

from benchmarks.growth_parts import handlers
from benchmarks.growth_parts.bench import (
    HANDLERS,
    QUORATE,
    Bench,
    Cost,
    Run,
    Scenario,
    new_name,
    peak_bytes,
    timed,
)
from benchmarks.growth_parts.handlers import empty
from benchmarks.host import scratch_directory
from quorate import Handler, Submission

LOADS = """import json, sys
json.loads(sys.stdin.buffer.read())
print(open("/proc/self/status").read())"""
SHOP = """from quorate import task
shipped = set()
@task
def ship():
"""
SHOP_TEST = """import pytest, shop
@pytest.mark.quorate_crashes
def test_shipping(quorate_cluster):
    quorate_cluster.serve(shop.ship)
    shop.ship.submit().result()"""


def alone(handler: Handler[Any, Any]) -> Run:
    """The scenario of one task whose argument is the size."""
    return lambda bench, size: bench.run_one(handler.submission(size))


def many(make: Callable[[int, str], Submission[Any]]) -> Run:
    """The scenario of many tasks. *make* gets a task's number, and a name for the whole run."""

    async def run(bench: Bench, size: int) -> Cost:
        name = new_name()
        return await bench.run_all(make(number, name) for number in range(size))

    return run


async def signals(bench: Bench, size: int) -> Cost:
    with timed() as cost:
        handle = await bench.client.submit(handlers.signals, size)
        cursor = None
        for number in range(size):
            await handle.signal("next", number)
            names: list[str] = []
            while f"work#{number + 1}" not in names:
                page = await bench.client.steps_page(handle.id, cursor=cursor, wait=20)
                cursor, names = page["next"], [step["name"] for step in page["steps"]]
        await handle.result()
    return cost


async def task_types(bench: Bench, size: int, *, count: int) -> Cost:
    """A new worker, which knows no run times yet, drains a backlog."""
    queue = new_name()
    await bench.client.pause_queue(queue)
    async with bench.worker(*QUORATE, "worker", HANDLERS, "--queues", queue):
        types = [getattr(handlers, f"type_{n}").using(queue=queue) for n in range(count)]
        with timed() as cost:
            await bench.submit(types[n % count].submission(n) for n in range(size))
            await bench.client.resume_queue(queue)
            await bench.drained(queue)
    return cost


async def copy(bench: Bench, size: int, *, options: tuple[str, ...] = ()) -> Cost:
    name = new_name()
    await bench.run_all(empty.using(tenant=name).submission(n) for n in range(size))
    with timed() as cost:
        await bench.command(*QUORATE, "copy", "--tenant", name, *options, answer=b"y\n")
        await bench.drained()
    return cost


async def script(bench: Bench, command: str) -> Cost:
    queue = new_name()
    words = "worker", "--queues", queue, "--keep-logs", "--exec", f"script={command}"
    async with bench.worker(*QUORATE, *words) as pid:
        with timed() as cost:
            handle = await bench.client.submit("script", None, queue=queue)
            await bench.drained(queue)
        cost.peak_bytes = peak_bytes(Path(f"/proc/{pid}/status").read_text())  # noqa: ASYNC240
    assert await handle.status() == "completed"
    return cost


def _document(rows: int) -> bytes:
    """About 100 bytes for each row."""
    row = {"name": "article", "tags": ["new", "red"], "price": 12.5, "note": "x" * 14}
    return json.dumps([{"id": number, **row} for number in range(rows)]).encode()


async def script_result(bench: Bench, size: int) -> Cost:
    async with scratch_directory() as directory:
        (directory / "result.json").write_bytes(_document(size))
        return await script(bench, f"cat {directory}/result.json")


async def json_loads(bench: Bench, size: int) -> Cost:
    document = _document(size)
    with timed() as cost:
        status = await bench.command(sys.executable, "-c", LOADS, answer=document)
    cost.peak_bytes = peak_bytes(status.decode())
    return cost


async def sleepers(bench: Bench, size: int) -> Cost:
    with timed() as cost:
        await bench.submit(handlers.sleeper.submission() for _ in range(size))
        await bench.drained(but_blocked=True)
        assert not any(worker["current_tasks"] for worker in await bench.client.workers())
    assert (await bench.client.queue("default"))["depth"]["blocked"] == size
    await bench.client.cancel_tasks(type="growth.sleeper")
    await bench.drained()
    return cost


async def compensations(bench: Bench, size: int) -> Cost:
    with timed() as cost:
        handle = await bench.client.submit(handlers.saga, size)
        await bench.drained(but_blocked=True)
        await handle.cancel()
        await bench.drained()
    assert f"refund#{size}" in {step["name"] for step in await bench.client.steps(handle.id)}
    return cost


async def resume(bench: Bench, size: int) -> Cost:
    """All children of a workflow fail, and one resume repairs them."""
    with timed() as cost:
        handle = await bench.client.submit(handlers.billing, size)
        await bench.drained()
        await handle.resume()
        await handle.result()
    return cost


async def problems(bench: Bench, size: int) -> Cost:
    """Tasks of many tenants wait in queues that no worker serves."""
    name = new_name()
    with timed() as cost:
        await bench.submit(
            Submission(name, queue=f"{name}-{n // 100}", tenant=f"shop {n // 10}")
            for n in range(size)
        )
        await bench.client.problems()
    await bench.client.cancel_tasks(type=name)
    await bench.drained(f"{name}-{(size - 1) // 100}")  # Or the next row would pay for this.
    return cost


async def crash_test(bench: Bench, size: int) -> Cost:
    """The handler has *size* lines, and crashes at each."""
    lines = "".join(f"    shipped.add({number})\n" for number in range(size))
    async with scratch_directory() as directory:
        (directory / "shop.py").write_text(SHOP + lines)
        (directory / "test_shop.py").write_text(SHOP_TEST)
        with timed() as cost:
            await bench.command(sys.executable, "-m", "pytest", cwd=directory)
    return cost


async def broken_worker(bench: Bench, size: int) -> Cost:
    async with bench.worker(*QUORATE, "worker", HANDLERS, IS_BROKEN="1"):
        return await bench.run_all(handlers.fragile.submission() for _ in range(size))


async def dead_letters(bench: Bench, size: int) -> Cost:
    with timed() as cost:
        await bench.run_all(handlers.rejected.submission(n) for n in range(size))
        await bench.client.resume_tasks(type="growth.rejected")
        await bench.drained()
    return cost


async def missing_limit(bench: Bench, size: int) -> Cost:
    name = new_name()
    with timed() as cost:
        await bench.submit(empty.using(limits=[name]).submission(n) for n in range(size))
        await bench.client.set_limit(name, concurrency=3)
        await bench.drained()
    return cost


async def typed_values(bench: Bench, size: int) -> Cost:
    lines = [handlers.line_of(number) for number in range(size)]
    with timed() as cost:
        await (await bench.client.submit(handlers.total, lines)).result()
    return cost


async def schedules(bench: Bench, size: int) -> Cost:
    name = new_name()
    with timed() as cost:
        for n in range(size):
            when = {"cron": f"{n % 60} 2 29 2 *", "timezone": "Europe/Berlin"}
            await bench.client.set_schedule(f"{name}-{n}", empty.submission(n), **when)
        await bench.client.schedules()
    return cost


async def django(bench: Bench, size: int) -> Cost:
    async with scratch_directory() as directory:
        bench.variables["DATABASE"] = str(directory / "shop.sqlite3")
        bench.variables["DJANGO_SETTINGS_MODULE"] = "benchmarks.growth_parts.shop.settings"
        manage = sys.executable, "-m", "django"
        code = f"from benchmarks.growth_parts.shop import tasks; tasks.confirm_all({size})"
        await bench.command(*manage, "migrate")
        async with bench.worker(*manage, "quorate_worker"):
            with timed() as cost:
                await bench.command(*manage, "shell", "-c", code)
                await bench.drained("shop")
        del bench.variables["DATABASE"], bench.variables["DJANGO_SETTINGS_MODULE"]
    return cost


async def mapping(bench: Bench, size: int) -> Cost:
    with timed() as cost:
        assert len([each async for each in bench.client.map(empty, range(size))]) == size
    return cost


async def chain(bench: Bench, size: int) -> Cost:
    with timed() as cost:
        last = await bench.client.submit(empty, 0)
        for number in range(size):
            last = await bench.client.submit(empty.using(depends_on=[last]), number)
        await last.result()
    return cost


async def output(bench: Bench, size: int) -> Cost:
    with timed() as cost:
        handle = await bench.client.submit(handlers.emits, size)
        assert len([each async for each in handle.output()]) == size
    return cost


async def store(bench: Bench, size: int) -> Cost:
    bucket = bench.client.bucket(new_name())
    with timed() as cost:
        for number in range(size):
            await bucket.put(f"cart-{number}", {"items": [number]})
        assert len([entry async for entry in bucket.entries()]) == size
    return cost


async def cancelling(bench: Bench, size: int) -> Cost:
    queue = new_name()
    await bench.submit(Submission("unserved", n, queue=queue) for n in range(size))
    with timed() as cost:
        await bench.client.cancel_tasks(queue=queue)
        await bench.drained(queue)
    return cost


def _tenant_of_all(number: int, name: str) -> Submission[int]:
    return empty.using(tenant=name).submission(number)


SCENARIOS = {
    "sleeps": Scenario(300, alone(handlers.sleeps)),
    "signals": Scenario(300, signals),
    "fetches": Scenario(30, alone(handlers.fetches)),
    "children": Scenario(100, alone(handlers.children)),
    "sleepers": Scenario(100, sleepers),
    "types": Scenario(2_000, partial(task_types, count=300), partial(task_types, count=1)),
    "copy": Scenario(2_000, partial(copy, options=("--yes",)), many(_tenant_of_all)),
    "copy_asking": Scenario(2_000, copy, many(_tenant_of_all)),
    "script_log": Scenario(20_000, lambda bench, n: script(bench, f"sh -c 'seq {n} >&2'")),
    "script_result": Scenario(50_000, script_result, json_loads),
    "compensations": Scenario(100, compensations),
    "resume": Scenario(100, resume),
    "timeouts": Scenario(8, many(lambda _n, _name: handlers.overdue.submission())),
    "broken_worker": Scenario(300, broken_worker),
    "dead_letters": Scenario(200, dead_letters),
    "missing_limit": Scenario(200, missing_limit),
    "typed_values": Scenario(5_000, typed_values),
    "typed_steps": Scenario(200, alone(handlers.records)),
    "schedules": Scenario(100, schedules),
    "encrypted": Scenario(500, many(lambda n, _name: handlers.secret.submission(f"card {n}"))),
    "masked_logs": Scenario(2_000, alone(handlers.logs)),
    "unique_keys": Scenario(
        500,
        many(lambda n, name: empty.using(unique=60, unique_key=f"{name}{n}").submission(n)),
    ),
    "django": Scenario(200, django),
    "problems": Scenario(2_000, problems),
    "crash_test": Scenario(5, crash_test),
    "map": Scenario(1_000, mapping),
    "branches": Scenario(100, alone(handlers.branches)),
    "dependencies": Scenario(100, chain),
    "ordering_key": Scenario(200, many(lambda n, name: empty.using(key=name).submission(n))),
    "tenants": Scenario(500, many(lambda n, name: empty.using(tenant=f"{name}{n}").submission(n))),
    "delays": Scenario(500, many(lambda n, _name: empty.using(delay=n % 97 / 100).submission(n))),
    "batches": Scenario(1_000, many(lambda n, _name: handlers.batched.submission(n))),
    "output": Scenario(1_000, output),
    "store": Scenario(200, store),
    "cancelling": Scenario(2_000, cancelling),
}
