"""Measure how many items a second one slot runs: singly, in batches, and with celery-batches.

    python benchmarks/batches.py

README.md in this directory explains the output, which is JSON.
"""

from __future__ import annotations

import json
import sys
import time

from celery import Celery
from comparison import batch_handlers
from comparison.processes import HOST, Processes, clean_up_on_sigterm, in_new_directory
from comparison.servers import start_quorate, start_redis

from benchmarks.results import Result, say
from quorate import BlockingClient, Handler
from quorate.base import compiled

QUORATE = (sys.executable, "-m", "quorate")
SINGLE_ITEMS = 250
BATCHED_ITEMS = 30_000
CELERY_ITEMS = 6_000
PREFETCHES = (1_000, CELERY_ITEMS)  # Celery's better result counts.
SECONDS_MAX = 15.0  # Of one measurement, from its first call.
WARM_UP = 0.2  # The share of the calls that is not measured.


def on_quorate(handler: Handler[[int], int], count: int) -> float:
    with in_new_directory() as processes:
        urls = ",".join(f"http://{HOST}:{each.port}" for each in start_quorate(processes, QUORATE))
        with BlockingClient(urls) as client:
            for start in range(0, count, 1_000):
                numbers = range(start, min(count, start + 1_000))
                handles = client.submit_many([handler.submission(each) for each in numbers])
            options = ("--url", urls, "--slots", 1)
            processes.start("worker", [*QUORATE, "worker", batch_handlers.__name__, *options])
            rate = _items_per_second(processes, handler.name, count)
            assert handles[-1].result(timeout=120) == count - 1
    return rate


def on_celery(prefetch: int, *, keeps_results: bool) -> float:
    with in_new_directory() as processes:
        url = f"redis://{HOST}:{start_redis(processes, syncs='everysec')[0].port}"
        with Celery(broker=url) as app:
            for number in range(CELERY_ITEMS):
                app.send_task("on_celery", (number,))
        command = [
            *(sys.executable, "-m", "celery", "-A", batch_handlers.__name__, "worker"),
            *("--concurrency", 1, "--prefetch-multiplier", prefetch),
            *("--without-mingle", "--without-gossip", "--without-heartbeat"),
        ]
        processes.start("worker", command, {"REDIS": url, "KEEPS_RESULTS": "1" * keeps_results})
        name = f"Celery, prefetch {prefetch}, {'with' if keeps_results else 'without'} results"
        return _items_per_second(processes, name, CELERY_ITEMS)


def _items_per_second(processes: Processes, name: str, count: int) -> float:
    def all_calls() -> list[tuple[float, int]] | None:
        time.sleep(0.5)
        lines = (processes.directory / batch_handlers.CALLS).read_text().splitlines()
        calls = [(float(at), int(size)) for at, size in map(str.split, lines)]
        is_over = calls and calls[-1][0] - calls[0][0] > SECONDS_MAX
        return calls if is_over or sum(size for _, size in calls) >= count else None

    calls = processes.wait_for(name, all_calls)
    # The last call may have waited for more items.
    first, *measured = calls[int(len(calls) * WARM_UP) : -1]
    items = sum(size for _, size in measured)
    rate = items / (measured[-1][0] - first[0])
    say(f"{name}: {rate:,.0f} items a second, {items / len(measured):.0f} in a call")
    return rate


def main() -> int:
    clean_up_on_sigterm()
    rates = {
        "single": on_quorate(batch_handlers.single, SINGLE_ITEMS),
        "batched": on_quorate(batch_handlers.batched, BATCHED_ITEMS),
        "celery": max(on_celery(each, keeps_results=True) for each in PREFETCHES),
        "celery_without_results": on_celery(CELERY_ITEMS, keeps_results=False),
    }
    ratios = {
        f"batched_to_{name}": Result(
            value=rates["batched"] / rates[name], bar=bar, is_floor=True
        ).report()
        for name, bar in (("single", 50), ("celery", 5))
    }
    rounded = {name: round(rate) for name, rate in rates.items()}
    print(json.dumps({**ratios, "items_per_second": rounded, "compiled": compiled.is_available()}))
    return not all(each["met"] for each in ratios.values())


if __name__ == "__main__":
    sys.exit(main())
