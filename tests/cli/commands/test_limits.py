"""Options for limits, queues' settings and submissions."""

from __future__ import annotations

import click
import pytest

from quorate.cli.commands.limits import add_burst, format_rates
from quorate.cli.commands.options import named_number, rate, share

pytestmark = pytest.mark.slow


def test_a_rate_is_a_count_in_a_period() -> None:
    assert rate("10/60") == {"count": 10, "seconds": 60}


@pytest.mark.parametrize("written", ["10", "10/", "/60", "1.5/60", "10/week"])
def test_a_wrong_rate_is_refused(written: str) -> None:
    with pytest.raises(click.BadParameter, match=f"or 10/60, not '{written}'"):
        rate(written)


def test_a_task_takes_one_of_a_limit_unless_it_says_more() -> None:
    assert share("openai") == ("openai", 1)
    assert share("openai=2") == ("openai", 2)


@pytest.mark.parametrize("written", ["acme", "5", "=5", "acme=", "acme=x", "acme=-1", ""])
def test_a_weight_needs_a_name_and_a_number(written: str) -> None:
    assert named_number("a=b=3") == ("a=b", 3)
    with pytest.raises(click.BadParameter, match=f"'{written}' is not a name and a whole"):
        named_number(written)


def test_a_burst_belongs_to_a_rate() -> None:
    settings = {"rate": {"count": 10, "seconds": 60}, "burst": 3}
    add_burst(settings, "rate", "burst")

    assert settings == {"rate": {"count": 10, "seconds": 60, "burst": 3}}
    with pytest.raises(click.UsageError, match="--tenant-burst needs --tenant-rate"):
        add_burst({"tenant_burst": 3}, "tenant_rate", "tenant_burst")


def test_rates_are_shown_in_words() -> None:
    ten = {"count": 10, "seconds": 60, "burst": 1}
    shown = format_rates({"rate": ten, "tenant_rate": ten | {"burst": 3}, "weight": 1})

    assert shown == {"rate": "10 in 60 s", "tenant_rate": "10 in 60 s, 3 at once", "weight": 1}
