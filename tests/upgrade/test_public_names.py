"""What the manual of the last release shows can still be used, or an upgrade step names it."""

import json
import re
import subprocess
import sys

import pytest

from tests.upgrade import public_names
from tests.upgrade.public_names import RECORD, breaks
from tests.upgrade.released import LAST, REPOSITORY

RECORDED = json.loads(RECORD.read_text())


def unannounced(broken, changes):
    """A line for each break whose name or parameter the text *changes* does not show as code.

    If a name is broken, its members need no mention. A special method counts as its class.
    """
    words = set(re.findall(r"\w+", " ".join(re.findall(r"`[^`]+`", changes))))
    return [
        f"{name} {why}"
        for name, why in broken.items()
        if re.findall(r"\b(?!__|return\b)\w+", name)[-1] not in words
        and not any(name.startswith(f"{other}.") for other in broken)
    ]


def test_the_upgrade_steps_name_all_that_was_removed_since_the_last_release():
    command = [sys.executable, "-m", public_names.__name__]
    printed = subprocess.check_output(command, input="\n".join(RECORDED), cwd=REPOSITORY, text=True)
    page = (REPOSITORY / "UPGRADING.md").read_text()
    steps = page.partition(f"\n## Upgrading from {LAST}\n")[2].partition("\n## ")[0]

    missing = unannounced(dict(breaks(RECORDED, json.loads(printed))), steps)

    assert not missing, "restore these, or give the upgrade step:\n" + "\n".join(missing)


@pytest.mark.parametrize(
    ("broken", "changes", "missing"),
    [
        (["m:Lab.cut(ways)"], "Rename `ways=`.", []),
        (["m:Lab.cut(ways)"], "`Lab.cut` has two ways.", ["m:Lab.cut(ways)"]),
        (["m:Lab", "m:Lab.cut"], "`Lab` is gone.", []),
        (["m:Lab", "m:Lab.cut"], "`Label` is gone.", ["m:Lab"]),
        (["m:Lab.__enter__"], "`Lab` is no context manager.", []),
    ],
)
def test_a_break_counts_as_announced_only_if_its_name_is_shown(broken, changes, missing):
    assert unannounced(dict.fromkeys(broken, "broke"), changes) == [f"{e} broke" for e in missing]


@pytest.mark.parametrize(
    ("released", "current", "expected"),
    [
        ("a", "a=, b=, *, c=", {}),
        ("a, /", "b", {}),
        ("*, a, b", "b, a", {}),
        ("a, *b, c, **d", "*args, **kwargs", {}),
        ("a=", "b=", {"f(a)": "is gone"}),
        ("*a, **b", "", {"f(a)": "is gone", "f(b)": "is gone"}),
        ("a=", "b=, a=", {"f(a)": "has moved"}),
        ("a", "*, a", {"f(a)": "has moved"}),
        ("a", "a, /, **b", {"f(a)": "has moved"}),
        ("*a", "b=, *a", {"f(a)": "has moved"}),
        ("a=", "a", {"f(a)": "is now required"}),
        ("a", "a, *, b", {"f(b)": "is now required"}),
    ],
)
def test_parameters_may_change_only_so_that_each_call_still_fits(released, current, expected):
    assert dict(breaks({"f": ["def", released]}, {"f": ["def", current]})) == expected


@pytest.mark.parametrize(
    ("released", "current", "why"),
    [
        (["def", ""], ["async", ""], "was def, and is async"),
        (["value", None], ["def", ""], "was value, and is def"),
        (["class", None, "OSError"], ["class", None], "is no longer caught as OSError"),
    ],
)
def test_a_name_must_keep_its_kind(released, current, why):
    assert dict(breaks({"a": released}, {"a": current})) == {"a": why}


def test_the_record_has_attributes_options_results_and_integrations():
    assert ", priority=, " in RECORDED["quorate:Handler.using"][1]
    assert RECORDED.keys() >= {
        "quorate:Handler.name",
        "quorate:Client.subscribe.return.__aiter__",
        "quorate.types:Task.status",
        "quorate.sqlalchemy:Outbox",
        "quorate.sentry:QuorateIntegration",
    }
