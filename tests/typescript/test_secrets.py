"""The worker encrypts what has no type in a run with a secret, and masks its token and its keys."""

from uuid import uuid4

import pytest

from quorate import decrypt
from quorate.conversion.encryption.child_data import sealed
from tests.encryption.judge import MARKER, shows
from tests.typescript.project import KEY, RUNTIMES, Runtime

pytestmark = [pytest.mark.long, pytest.mark.parametrize("name", RUNTIMES)]

TOKEN = "Tk5Marker3Jd7Qs9Lm2Vc8Xb4Rf6"  # noqa: S105


def run_tasks(runtime, queue, handlers, handles):
    """Returns what the worker has logged."""
    tasks = [[handle.task()["type"], handle.id] for handle in handles]
    return runtime.evaluate(
        f"""{{
            const logged = [];
            const log = (...parts) => logged.push(parts.map(String));
            const settings = {{ queues: ['{queue}'], token: '{TOKEN}', log }};
            const worker = new Worker({{ ...settings, handlers: {handlers} }});
            worker.run();
            const ended = Promise.all({tasks}.map(async (each) => untyped.handle(...each).ended()));
            await ended.finally(() => worker.stop());
            return logged;
        }}"""
    )


def test_a_child_with_encrypted_data_encrypts_what_it_reports(project, name, urls, client):
    queue = str(uuid4())
    data = sealed({"type": "relay", "data": MARKER}, typed=())["data"]
    handle = client.submit("relay", data, queue=queue)
    copied = client.submit("other", data, queue=queue, max_attempts=1)
    relay = "(text, context) => (context.emit(text), context.progress(text), [text])"

    run_tasks(Runtime(project, name, urls), queue, f"{{relay: {relay}, other: x => x}}", [handle])

    stored = [handle.result(), handle.task()["last_progress"], *handle.output()]
    assert decrypt(stored) == [[MARKER], MARKER, MARKER]
    assert not shows([stored, copied.task()])


def test_the_token_and_the_keys_are_neither_stored_nor_logged(project, name, urls, client):
    queue = str(uuid4())
    handles = [client.submit(type_, queue=queue, max_attempts=1) for type_ in ("show", "raise")]
    text = f"'is {TOKEN} ' + process.env.QUORATE_ENCRYPTION_KEYS"
    handlers = f"""{{
        show: () => ({{ text: {text}, bytes: new TextEncoder().encode({text}) }}),
        raise() {{ throw new Error({text}); }},
    }}"""

    logged = run_tasks(Runtime(project, name, urls), queue, handlers, handles)

    for place in (logged, *(handle.task() for handle in handles)):
        assert "is ***" in repr(place)
        assert not shows(place, TOKEN)
        assert not shows(place, KEY.partition(":")[2])


def test_a_header_that_fetch_refuses_is_neither_stored_nor_logged(project, name, urls, client):
    queue = str(uuid4())
    handle = client.submit("call", queue=queue, max_attempts=1)
    call = f"() => new Headers({{ key: ['{MARKER}', '{MARKER}'].join(String.fromCharCode(10)) }})"

    logged = run_tasks(Runtime(project, name, urls), queue, f"{{call: {call}}}", [handle])

    assert "***" in handle.task()["error"]
    assert not shows([logged, handle.task()])
