"""`quorate submit` has a flag for each option of a task."""

import re

import click
import pytest

from quorate.cli.commands.submit import submit
from quorate.cli.commands.task_flags import chosen_options
from quorate.cli.commands.workflows import send_message
from quorate.client.submissions import SubmitOptions

pytestmark = pytest.mark.slow

OPTIONS = SubmitOptions.__annotations__.keys() - {"forward_output"}  # That is only for children.


def test_each_option_of_the_client_has_a_flag():
    assert {param.name for param in submit.params} >= OPTIONS


@pytest.mark.parametrize("command", [submit, send_message], ids=["submit", "send"])
def test_the_help_of_a_flag_names_only_flags_that_the_command_has(command):
    options = [each for each in command.params if isinstance(each, click.Option)]

    named = {flag for each in options for flag in re.findall(r"--[a-z-]+", each.help or "")}

    assert named <= {flag for each in options for flag in each.opts}


@pytest.mark.parametrize(
    ("flags", "expected"),
    [
        ("--limit openai=2 --limit db", {"limits": {"openai": 2, "db": 1}}),
        ("--unique 60", {"unique": 60}),
        ("--unique waiting", {"unique": "waiting"}),
        ("--notify alert", {"notify": {"type": "alert"}}),
        ("--notify a=b=", {"notify": {"type": "a=b", "on": []}}),
        ("--delay 0", {"delay": 0}),
    ],
)
def test_only_the_options_that_were_given_are_passed_on(flags, expected):
    params = submit.make_context("submit", ["t", *flags.split()]).params

    assert chosen_options({name: params[name] for name in OPTIONS}) == expected


@pytest.mark.parametrize(
    ("flag", "value", "message"),
    [
        ("--meta", "customer", "'customer' is not NAME=VALUE"),
        ("--backoff", "first=1", "'first' is not one of initial, multiplier, max, jitter"),
        ("--backoff", "jitter=2", "not in the range 0<=x<=1"),
        ("--ttl", "nan", "nan is not between"),
        ("--max-attempts", "0", "not in the range 1<=x<=1000"),
        ("--unique", "1h", "1h is not a number"),
    ],
)
def test_a_wrong_value_is_explained(flag, value, message):
    with pytest.raises(click.BadParameter) as caught:
        submit.make_context("submit", ["t", flag, value])

    assert flag in caught.value.format_message()
    assert message in caught.value.format_message()
