"""The tasks of test_worker_rules.py. rule_worker.ts has the same handlers."""

import time
from datetime import date
from pathlib import Path

from quorate import BlockingClient, Context, GiveUp, task


@task("rule.report")
def report(context: Context, count: int) -> int:
    for number in range(count):
        context.emit(number)
    context.progress(count)
    return context.lease_token


@task("rule.throw", max_attempts=2, backoff={"initial": 0.01})
def throw(context: Context, gives_up: bool) -> None:
    raise GiveUp("no use") if gives_up else TypeError(f"attempt {context.attempt}")


@task("rule.export")
def export(context: Context, gate: str, listens: bool) -> str:
    """Work until the file *gate* exists. If it *listens*, it leaves its loop when it is told to."""
    context.progress("started")
    while not Path(gate).exists() and not (listens and context.is_cancelled):
        time.sleep(0.02)
    Path(f"{gate}.ended").touch()
    return "complete"


@task("rule.block")
def block(seconds: float) -> None:
    time.sleep(seconds)


@task("rule.read")
def read(pipe: str) -> None:
    Path(pipe).read_bytes()


@task("rule.derive")
def derive() -> str:
    with BlockingClient() as client:
        return client.submit("parked").id


@task("rule.echo")
def echo(content: bytes, day: date | None = None) -> bytes:  # noqa: ARG001
    return content
