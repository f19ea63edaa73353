"""The workflows that 0.3.0 began are judged by the rules with which they began."""

import json
from pathlib import Path

import pytest

from quorate.base.values.rule_versions import SIXTH_REPLAY_FROM
from tests.cli.checking.checks import all_but_notes, checked, loaded
from tests.fixtures.test_released import WAYS, reopening
from tests.upgrade import workflows_of_0_3_0
from tests.upgrade.released import fixtures_of

pytestmark = pytest.mark.slow

SOURCE = Path(workflows_of_0_3_0.__file__).read_text()
FIXTURE = fixtures_of("0.3.0") / "workflows"
WRITTEN = json.loads((FIXTURE / "contents.json").read_text())


@pytest.mark.parametrize("way", WAYS)
async def test_unchanged_code_gives_no_finding(way, tmp_path):
    async with reopening(way, FIXTURE, WRITTEN, tmp_path / "data") as client:
        survey = await checked(client, workflows_of_0_3_0, with_failed=True)
        cluster = await client.call("cluster", {})

    assert {group.kind for group in survey.findings.groups()} <= {"upgrade"}  # For old rules.
    has_old_rules = cluster["rules"] < SIXTH_REPLAY_FROM
    assert any("a step's method" in each.text for each in survey.findings.groups()) == has_old_rules
    assert any("max_attempts=4" in each.text for each in survey.findings.groups()) == has_old_rules
    assert survey.counts["workflows"] == len(WRITTEN["ids"])


async def test_changed_code_gives_its_findings(tmp_path, monkeypatch):
    source = SOURCE.replace('step("ask"', 'step("request"').replace(
        '    await context.sleep("cool-off"', '    await context.step("cool-off", print)#'
    )
    source = source.replace('signal("go")\n        return', 'signal("start")\n        return')

    async with reopening("backup", FIXTURE, WRITTEN, tmp_path / "data") as client:
        groups = all_but_notes(await checked(client, loaded(source, monkeypatch)))

    assert [(each.type, each.kind) for each in groups] == [
        ("approval", "late_step"),
        ("open_branches", "other_wait"),
        ("sleeping", "stops"),
    ]
    assert groups[0].text.endswith(
        "If 'request' is a new name for 'ask', it would run twice: add that to renamed_steps"
    )
