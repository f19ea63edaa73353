"""`docs/reference/configuration.md` lists every option of the long-running commands correctly."""

from __future__ import annotations

from pathlib import Path

import click
import pytest

from quorate.gateway.server.submit_defaults import SubmitDefaults
from quorate.node.commands import quorate

PAGE = Path(__file__).resolve().parents[3] / "docs/reference/configuration.md"


def rows(heading: str) -> dict[str, tuple[str, ...]]:
    """The cells of each row in the first table under *heading*, by variable."""
    _, found, section = PAGE.read_text().partition(f"\n{heading}\n")
    assert found, f"{PAGE} has no heading {heading}"
    table = section[section.index("\n|") :].strip().partition("\n\n")[0]
    cells = [tuple(map(str.strip, line.strip("|").split("|"))) for line in table.splitlines()]
    head, _, *body = cells
    variable = head.index("variable")
    return {row[variable].strip("`"): row for row in body if row[variable][0] == "`"}


def written(option: click.Parameter) -> str:
    """The text that the option's documented default must start with."""
    if option.required:
        return "required"
    if isinstance(option, click.Option) and option.show_default:
        return f"`{str(option.default).removesuffix('.0')}`"
    return ""  # The option has no default, or the page describes the default in prose.


@pytest.mark.parametrize("name", ["node", "worker", "gateway", "up"])
def test_each_option_is_described_with_its_variable_and_default(name: str) -> None:
    command = quorate.get_command(click.Context(quorate), name)
    assert command is not None
    options = {str(option.envvar): option for option in command.params if option.envvar}

    described = rows(f"## {name.capitalize()}")

    assert described.keys() == options.keys()
    for variable, (option, _, default, _) in described.items():
        known = options[variable]
        assert isinstance(known, click.Argument) or option.strip("`") in known.opts
        assert default.startswith(written(known)), variable


def test_the_defaults_for_tasks_are_those_of_a_node_without_variables() -> None:
    defaults = SubmitDefaults()
    backoff = defaults.backoff

    described = {
        name: float(row[1].strip("`")) for name, row in rows("### Defaults for tasks").items()
    }

    assert described == {
        "MAX_RETRIES": defaults.max_attempts - 1,
        "INITIAL_RETRY_DELAY": backoff.initial_ms / 1_000,
        "RETRY_BACKOFF_MULTIPLIER": backoff.multiplier_thousandths / 1_000,
        "MAX_RETRY_DELAY": backoff.max_ms / 1_000,
    }
