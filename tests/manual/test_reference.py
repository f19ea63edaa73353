"""The generated reference is current, its Python API is complete, and its examples run."""

import ast
import asyncio
import inspect
import textwrap
from datetime import timedelta
from typing import is_typeddict

import aiohttp
import pytest

import quorate
from quorate.exports import HOMES
from scripts.manual import reference
from scripts.manual.reference.python_api import Entry
from tests.manual.pages import FENCED, code, prose, spans

PAGE = "docs/reference/python-api.md"
LISTED = [
    word for part in reference.PART.finditer(prose(PAGE)) for word in part["words"].split()[1:]
]
ENTRIES = {entry.name: entry for entry in map(Entry.of, LISTED)}
EXAMPLES = {
    name: textwrap.dedent("".join(text for _language, text in found))
    for name, entry in ENTRIES.items()
    if (found := FENCED.findall(entry.docstring))
}
# Programs get these from Quorate. `BlockingClient` has the arguments of `Client`.
WITHOUT_ARGUMENTS = {
    "BlockingBucket", "BlockingClient", "BlockingHandle", "Bucket", "Context", "Entry", "GiveUp",
    "Handle", "Handler", "Resource", "Step", "Copied", "Written", "BatchItem",
    "BlockingLock", "Lock",
}  # fmt: skip


@pytest.mark.scan
def test_the_generated_parts_are_those_of_the_code():
    assert [page.name for page in reference.stale_pages()] == [], "run `make reference`"


def test_every_exported_name_is_listed():
    # An alias has no docstring at run time, so the page's own text describes it.
    assert HOMES.keys() - ENTRIES.keys() == {"Encrypted"}
    assert "Encrypted[T]" in spans(prose(PAGE))


@pytest.mark.parametrize(
    "name",
    [
        "Context", "Worker", "Handle", "Client", "Bucket", "Entry", "Written",
        "BlockingHandle", "BlockingClient", "BlockingBucket", "Lock", "BlockingLock",
    ],
)  # fmt: skip
def test_every_member_is_listed(name):
    owner = name.removeprefix("Blocking")
    listed = {each.partition(".")[2] for each in ENTRIES if each.startswith(f"{owner}.")}

    public = {member for member in dir(getattr(quorate, name)) if not member.startswith("_")}

    assert public - {"put_schedule"} == {*listed, *ENTRIES[owner].fields}  # It is `set_schedule`.


def test_every_argument_is_described():
    called = {
        name: entry
        for name, entry in ENTRIES.items()
        if name not in WITHOUT_ARGUMENTS
        and not is_typeddict(entry.value)
        and quorate.QuorateError not in getattr(entry.value, "__mro__", ())
    }

    assert {name: entry.described("Args") for name, entry in called.items()} == {
        name: [each for each in inspect.signature(entry.value).parameters if each != "self"]
        for name, entry in called.items()
    }


def test_the_main_calls_have_examples():
    main = {"task", "Handler.submit", "Client.submit", "Handle.result", "Context.step", "Worker"}

    assert main <= EXAMPLES.keys()


async def run(example, names):
    flags = ast.PyCF_ALLOW_TOP_LEVEL_AWAIT
    program = compile(example, "<example>", "exec", flags=flags)
    if awaiting := eval(program, names):  # noqa: S307 - Our own manual.
        await awaiting


@pytest.fixture
async def names(quorate_cluster):
    """What the page says that its examples may use."""
    found = {name: getattr(quorate, name) for name in HOMES}
    found |= {"__name__": __name__, "aiohttp": aiohttp, "asyncio": asyncio, "timedelta": timedelta}
    await run(code(PAGE)[0], found)
    quorate_cluster.serve(found["greet"])
    async with quorate.Client() as client:
        yield found | {"client": client, "handle": await client.submit(found["greet"], "Ann")}
    quorate.configure()


@pytest.mark.slow
@pytest.mark.parametrize("name", EXAMPLES)
async def test_an_example_runs_and_the_handlers_that_it_defines_complete(
    name, names, quorate_cluster
):
    await run(EXAMPLES[name], names)

    handlers = [each for each in names.values() if isinstance(each, quorate.Handler)]
    quorate_cluster.serve(*handlers)
    handles = [await each.asubmit(*["Ann"] * len(each.parameters)) for each in handlers]
    quorate_cluster.advance(timedelta(hours=2))  # Longer than any example waits.

    assert {await handle.status() for handle in handles} == {"completed"}
