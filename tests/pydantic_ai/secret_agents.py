"""Workflows whose agents put a marker into each part of a conversation, for a real worker."""

import logging

from pydantic_ai import ModelHTTPError, Tool

from quorate import Context, Encrypted, task
from quorate.pydantic_ai import Output, task_tool
from tests.marked_cluster import marker
from tests.pydantic_ai.scripted import Script, in_turn


def look_up(name: str) -> str:
    logging.getLogger("shop").warning("looking up %s", name)
    return marker("tool_result")


def refund(reason: str) -> str:
    return str(len(reason))


def breaking() -> None:
    error = LookupError(f"one line\n{marker('tool_error')}")
    error.add_note(marker("error_note"))
    group = ExceptionGroup("several", [error])
    group.name = marker("error_attribute")
    raise group from OSError(marker("error_cause"))


def count(number: int) -> int:
    return number


@task("render")
def render(text: Encrypted[str]) -> Encrypted[str]:
    return marker("child_result") + text[:0]


@task("render in clear")
def render_in_clear(text: str) -> str:
    """With an encrypted value, the run would begin to encrypt the conversation."""
    return marker("child_result") + text[:0]


def scripts():
    calls = [
        ("look_up", {"name": marker("argument")}),
        ("refund", {"reason": marker("approval")}),
        ("render", {"text": marker("child_argument")}),
    ]
    too_many = ModelHTTPError(429, "script", marker("retried"), headers={"retry-after": "0"})
    refused = ModelHTTPError(400, "script", {"message": marker("model_error")})
    return {
        "completes": Script(in_turn(too_many, calls), f"It is {marker('token')} today."),
        "is refused": Script(in_turn(refused)),
        "has a broken tool": Script([("breaking", {})]),
        "gives up": Script(*[[("count", {"number": marker("misfit")})]] * 2),
    }


TOOLS = (look_up, Tool(refund, requires_approval=True), breaking, count)
RENDER = {True: task_tool(render), False: task_tool(render_in_clear, name="render")}
AGENTS = {
    (name, encrypt): script.agent(*TOOLS, RENDER[encrypt], encrypt=encrypt)
    for encrypt in (False, True)
    for name, script in scripts().items()
}
OPTIONS = {"output": Output, "max_attempts": 2, "backoff": {"initial": 0.01}}


@task("in clear", **OPTIONS)
async def in_clear(_context: Context, case: str) -> None:
    await AGENTS[case, False].run(marker("prompt"))


@task("encrypted", **OPTIONS)
async def encrypted(_context: Context, case: str) -> None:
    await AGENTS[case, True].run(marker("prompt"))
