"""A program that follows the last release's manual sees the same, whichever part is upgraded."""

import json

import pytest

from quorate.runtime.child_process import QUORATE
from tests.upgrade.released import REPOSITORY, output_of, program

SEEN = {
    "mapped": [0, 2, 4],
    "ignored": [None, None],
    "copied": 2,
    "children": {"open": 0, "completed": 2, "failed": 0, "cancelled": 0},
    "dead letters": 2,
    "run now": "paid",
    "retried": "paid",
    "keys": 1,
    "calls": {"ada": 2, "bob": 2, "cy": 1, "di": 2},
    "problems": True,
    "preview": [["pay#1"]],
    "resumed": ["paid ada", "paid bob"],
    "bookings": {"reserve ada": 1, "pay ada": 2, "reserve bob": 1, "pay bob": 2},
    "booking keys": 2,
    "oldest first": ["ada", "bob"],
    "tokens grow": True,
    "message": "prices",
    "order": ["aa", "bb", "yes"],
    "output": ["charge#1 failed"],
    "joined": "xxyy",
    "large": 2_200_000,
    "locked": [True, False],
    "messages": ["hello", "bye"],
    "chat output": ["bye, ada"],
    "large step": 1_100_000,
    "steps": ["cover/draw#1"],
    "ordered": [0, 2, 4, 6],
    "duplicates": [True, True],
    "scheduled": 42,
    "events": ["submitted", "leased", "completed"],
    "sum": 10,
    "signal of a failed task": "late",
    "undeclared type": "Decimal('9.90')",
    "kept setting": 5,
    "asked step": "https://bank.example/7",
    "settled": "['tea'] Size.LARGE paid by hand",
    "outliving": ["thanks"],
    "ended delay": "once",
    "debounced": [True, "lastlast"],
    "batch": ["a of 3", "b of 3", "c of 3"],
    "decrypted": "DE02/1234",
    "stored": ["$encrypted"],
    "not erased": [],
    "audit": ["acme"],
}


@pytest.mark.parametrize("released_part", ["program", "node"])
async def test_the_program_sees_the_same(start_cluster, released_root, released_part):
    node_program = program(released_root) if released_part == "node" else QUORATE
    cluster = await start_cluster(nodes=1, workers=0, node_program=node_program)
    root = released_root if released_part == "program" else REPOSITORY

    printed = await output_of(program(root, "tests.upgrade.manual_program"), cluster.urls[0])

    assert json.loads(printed) == {"package": str(root / "quorate"), **SEEN}
