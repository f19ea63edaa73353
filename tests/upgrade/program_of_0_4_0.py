"""A program written for 0.4.0, with a blocking client and plain handlers: `program_of_0_4_0 URL`.

It runs with the packages of that release or with the current ones, and prints what it saw as JSON.
"""

import asyncio
import json
import os
import sys
from pathlib import Path

import quorate
from quorate import (
    BlockingClient,
    Context,
    Encrypted,
    Signal,
    Worker,
    WorkerSettings,
    batch_task,
    task,
)

code = Signal[Encrypted[str]]("code")


@task("reindex")
def reindex(text: str) -> str:
    return text


@batch_task("count", size=3, wait=600)
def count(texts: list[str]) -> list[str]:
    return [f"{text} of {len(texts)}" for text in texts]


@task("sign_up")
def sign_up(context: Context, iban: Encrypted[str]) -> Encrypted[str]:
    is_patched = context.patched("ask-for-code").result()
    return f"{iban}/{context.signal(code).result()}" if is_patched else iban


def use(url):
    with BlockingClient(url) as client:
        client.submit(reindex.using(debounce=600, unique_key="page"), "first")
        debounced = client.submit(reindex.using(debounce=0.01, unique_key="page"), "last")
        items = [client.submit(count, each) for each in "abc"]
        signed = client.submit(sign_up, "DE02")
        signed.signal(code, "1234")
        client.submit(reindex.using(tenant="acme", delay=600), "personal")
        erasure = client.erase_tenant("acme")
        while client.erasure(erasure)["stage"] != "finished":
            pass
        return {
            "package": str(Path(quorate.__file__).parent),
            "debounced": [debounced.is_duplicate, debounced.result(timeout=30)],
            "batch": [each.result(timeout=30) for each in items],
            "decrypted": signed.result(timeout=30),
            "stored": [*signed.task()["result"]],
            "not erased": [*client.tasks(tenant="acme")],
            "audit": [each["target"] for each in client.audit(action="erase_tenant")],
        }


async def main(url):
    worker = Worker([reindex, count, sign_up], WorkerSettings(urls=url, name="worker"))
    running = asyncio.create_task(worker.run())
    try:
        sys.stdout.write(json.dumps(await asyncio.to_thread(use, url)))
    finally:
        worker.stop()
        await running


if __name__ == "__main__":
    os.environ["QUORATE_ENCRYPTION_KEYS"] = "one:" + "1" * 64
    asyncio.run(main(sys.argv[1]))
