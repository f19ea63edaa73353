"""An application without care for its secrets: it declares few types, and shows its environment.

`SERVICE_URL` names the test's server, which refuses each request.
"""

import asyncio
import logging
import os
import sys
import threading

import aiohttp
import botocore.config
import botocore.session
import httpx
import requests

from quorate import Context, Encrypted, StepFailed, Submission, task
from tests.pydantic_ai.scripted import Script, echo

HEADER = "Hd4Marker8Kp2Wn6Ty"
log = logging.getLogger("careless")


async def with_aiohttp(url):
    async with aiohttp.request("GET", url, headers={"X-Api-Key": HEADER}) as response:
        response.raise_for_status()


def with_botocore(url):
    config = botocore.config.Config(retries={"total_max_attempts": 1}, proxies={})
    client = botocore.session.Session().create_client(
        "s3", "us-east-1", endpoint_url=url, config=config,
        aws_access_key_id="made-up", aws_secret_access_key=HEADER, aws_session_token=HEADER,
    )  # fmt: skip
    client.list_buckets()


def with_requests(url):
    with requests.Session() as session:
        session.trust_env = False
        session.get(url, headers={"X-Api-Key": HEADER}).raise_for_status()


def with_httpx(url):
    httpx.get(url, headers={"X-Api-Key": HEADER}, trust_env=False).raise_for_status()


LIBRARIES = {
    "aiohttp": lambda url: asyncio.run(with_aiohttp(url)),
    "botocore": with_botocore,
    "httpx": with_httpx,
    "requests": with_requests,
}


def call(library, path):
    try:
        LIBRARIES[library](os.environ["SERVICE_URL"] + path)
    except Exception as error:
        log.exception("the call has raised %r", error)  # noqa: TRY401 - As users do.
        raise


@task("fail_call", max_attempts=1)
def fail_call(library: str, path: str) -> None:
    call(library, path)


@task("fail_call_in_step", max_attempts=1)
async def fail_call_in_step(context: Context, library: str, path: str) -> None:
    await context.step("call", call, library, path)


@task("fail_exit", max_attempts=1)
def fail_exit() -> None:
    try:
        call("aiohttp", "/")
    except aiohttp.ClientError as error:
        sys.exit(error)


def settings() -> dict:
    return {name: text for name, text in os.environ.items() if name.startswith("QUORATE_")}


log.warning("imported with %s", settings())


def show_settings(context):
    thread = threading.Thread(target=log.warning, args=("outside the run: %s", settings()))
    thread.start()
    thread.join()
    log.warning("settings: %s", settings())
    context.emit(settings())
    context.progress(settings())
    context.checkpoint(settings())
    return context.step("settings", settings).result()


@task("show")
def show(context: Context) -> dict:
    return show_settings(context)


@task("fail_show", max_attempts=1, process=True)
def fail_show(context: Context) -> None:
    error = LookupError(show_settings(context))
    error.token = os.environ["QUORATE_TOKEN"]
    raise error


@task("relay")
def relay(context: Context, text):
    context.emit(text)
    context.progress(text)
    context.checkpoint(text)
    return text


@task("relay_in_process", process=True)
def relay_in_process(label: str, text):
    return [label, text]


@task("fail_relay", max_attempts=1, process=True)
def fail_relay(text) -> None:
    raise ValueError(text)


@task("plain")
def plain(context: Context, iban: Encrypted[str]):
    return relay(context, iban)


@task("flow")
async def flow(context: Context, label: str, iban: Encrypted[str]):
    if context.last_checkpoint is None:
        context.restart({"iban": iban})
    text = await context.step("lambda", lambda: context.last_checkpoint["iban"])
    try:
        await context.step("failing", fail_relay, text)
    except StepFailed:
        context.emit(text)
    return await context.all(
        context.step("child", relay.using(forward_output=True), text),
        context.step("process", relay_in_process, label, text),
        context.step("by name", Submission("relay", text)),
        context.step("script", Submission("cat", text)),
    )


def look_up(name: str) -> str:
    return name


def breaking(name: str) -> None:
    raise LookupError(name.lower(), name)


@task("agent")
async def agent(prompt: Encrypted[str]):
    script = Script([("look_up", {"name": prompt})], echo)
    return (await script.agent(look_up).run(prompt)).output


@task("fail_agent", max_attempts=1)
async def fail_agent(prompt: Encrypted[str]) -> None:
    await Script([("breaking", {"name": prompt})]).agent(breaking).run(prompt)
