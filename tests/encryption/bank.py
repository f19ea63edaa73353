"""An application that passes an account number along every path, and carelessly quotes it."""

from __future__ import annotations

import logging
import threading
from dataclasses import dataclass
from typing import TypedDict

from quorate import Context, Encrypted, Signal, StepFailed, decrypt, schedule, scrubber, task
from tests.encryption.judge import MARKER

log = logging.getLogger("bank")
approval = Signal[Encrypted[str]]("approval")


@dataclass
class Customer:
    name: str
    iban: Encrypted[str]


class Ended(TypedDict):
    result: Encrypted[str]


class Declined(Exception):
    def __init__(self, text):
        super().__init__(f"declined {text!r}")
        self.request = {"accounts": [text]}
        self.customer = Customer("Ada", text)


@scrubber
def without_api_keys(text: str) -> str:
    return text.replace("sk-" + "live", "[key]")


def decline(text):
    try:
        int(text)
    except ValueError as error:
        log.exception("trying %s", text, extra={"account": text})
        raise Declined(text) from error


def copy(text) -> Encrypted[str]:
    return text


@schedule(every=3600, arguments={"iban": MARKER})
@task("mirror")
async def mirror(iban: Encrypted[str]) -> Encrypted[str]:
    return iban


@task("in_process", process=True)
def in_process(context: Context, customer: Customer) -> Customer:
    return Customer(customer.name, context.step("copy", copy, customer.iban).result())


@task("notified")
def notified(ended: Ended) -> int:
    return len(ended["result"])


@task("dependant")
async def dependant(context: Context) -> Encrypted[str]:
    return decrypt(await context.dependencies[0])


@task("transfer")
async def transfer(context: Context, customer: Customer) -> Encrypted[list[str]]:
    return [
        await context.step("function", copy, customer.iban),
        await context.step("child", mirror, customer.iban),
        await context.step("submission", mirror.submission(customer.iban)),
        await context.signal(approval),
    ]


@dataclass
class Conversation:
    turns: int
    messages: Encrypted[list[str]]


said = Signal[Encrypted[str]]("said")
CHAT = {"output": Encrypted[str], "progress": Customer, "checkpoint": Conversation}


@task("answer", output=Encrypted[str])
def answer(context: Context, question: Encrypted[str]) -> None:
    context.emit(f"child: {question}")


def reply(context, text) -> Encrypted[str]:
    context.emit(f"step: {text}")
    log.warning("replied with %s", text)
    return text


@task("chat", **CHAT)
async def chat(context: Context) -> Encrypted[list[str]]:
    """Each of two turns streams, reports progress and restarts."""
    state = context.last_checkpoint or Conversation(0, [])
    if state.turns < 2:
        text = await context.signal(said)
        context.progress(Customer("Ada", text))
        await context.step("ask", answer.using(forward_output=True), text)
        saved = await context.step("reply", reply, context, text)
        context.restart(Conversation(state.turns + 1, [*state.messages, saved]))
    context.emit("bye")
    return state.messages


@task("chat_in_process", process=True, **CHAT)
def chat_in_process(context: Context) -> Encrypted[list[str]]:
    state = context.last_checkpoint or Conversation(0, [])
    if state.turns < 2:
        text = context.signal(said).result()
        context.progress(Customer("Ada", text))
        context.step("ask", answer.using(forward_output=True), text).result()
        saved = context.step("reply", reply, context, text).result()
        context.restart(Conversation(state.turns + 1, [*state.messages, saved]))
    context.emit("bye")
    return state.messages


@task("strict")
def strict(customer: Customer) -> None:
    pass


@task("fail_on_loop", max_attempts=1)
async def fail_on_loop(iban: Encrypted[str], rest: str = "") -> None:
    decline(iban + rest)


@task("fail_on_thread", max_attempts=1)
def fail_on_thread(context: Context, iban: Encrypted[str], rest: str = "") -> None:
    thread = threading.Thread(target=context.log.warning, args=("checking %s", iban + rest))
    thread.start()
    thread.join()
    decline(iban + rest)


@task("fail_in_step", max_attempts=2, backoff={"initial": 0.001})
async def fail_in_step(context: Context, iban: Encrypted[str], rest: str = "") -> None:
    await context.step("decline", decline, iban + rest)


@task("fail_in_process", max_attempts=1, process=True)
def fail_in_process(context: Context, iban: Encrypted[str], rest: str = "") -> None:
    try:
        context.step("decline", decline, iban + rest).result()
    except StepFailed:
        decline(iban + rest)


FAILING = (fail_on_loop, fail_on_thread, fail_in_step, fail_in_process)
