"""The table of growth has all its rows. Their values are not checked."""

import pytest

from benchmarks import growth
from benchmarks.growth_parts.scenarios import SCENARIOS


@pytest.mark.timeout(300)
async def test_every_scenario_is_measured(capsys):
    await growth.print_table(list(SCENARIOS), scale=0.01)

    rows = [line.split(" | ") for line in capsys.readouterr().out.splitlines()[2:]]
    assert [row[0].removeprefix("| ") for row in rows] == list(SCENARIOS)
    assert {len(row) for row in rows} == {len(growth.COLUMNS)}
