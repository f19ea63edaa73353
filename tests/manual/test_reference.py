"""The Python reference has the real signatures, and leaves out no member."""

import inspect
import re

import pytest

import quorate
from quorate import types
from tests.manual.pages import prose, spans

MODULES = {"Declarations": quorate, "Types of answers": types}  # Other headings name a class.
SECTIONS = {
    section.partition("\n")[0]: spans(" ".join(re.findall(r"^\|(.*?)\|", section, re.MULTILINE)))
    for section in prose("docs/reference/python-api.md").split("\n## ")[1:]
}


def name_in(entry):
    return entry.removeprefix("await ").partition("(")[0]


def written(name, function):
    """The signature as the page writes it: without `self` and annotations."""
    parameters = inspect.signature(function).parameters.values()
    bare = [each.replace(annotation=each.empty) for each in parameters if each.name != "self"]
    text = f"{name}{inspect.Signature(bare)}".replace("'", '"').replace("typing.", "")
    return f"await {text}" if inspect.iscoroutinefunction(function) else text


@pytest.mark.parametrize("heading", SECTIONS)
def test_the_signatures_are_those_of_the_code(heading):
    for entry in SECTIONS[heading]:
        name = name_in(entry)
        owner = quorate if heading == name else MODULES.get(heading) or getattr(quorate, heading)
        member = getattr(owner, name)

        assert entry == name or entry == written(name, member)


@pytest.mark.parametrize(
    "name",
    [
        "Context", "Worker", "Handle", "Client", "Bucket",
        "BlockingHandle", "BlockingClient", "BlockingBucket",
    ],
)  # fmt: skip
def test_every_member_is_listed(name):
    heading = name.removeprefix("Blocking")

    public = {member for member in dir(getattr(quorate, name)) if not member.startswith("_")}

    assert public == set(map(name_in, SECTIONS[heading])) - {heading}
