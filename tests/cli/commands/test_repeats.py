"""No command drops the value of an option in silence."""

from __future__ import annotations

import uuid

import click
import pytest

from quorate import BlockingClient
from quorate.cli.commands import quorate
from quorate.cli.commands.repeats import Filter

pytestmark = pytest.mark.slow


def test_two_values_of_a_filter_cancel_nothing(command_line, small_cluster):
    mail, sms = uuid.uuid4().hex, uuid.uuid4().hex
    with BlockingClient(small_cluster) as client:
        handles = [client.submit("noop", queue=each) for each in (mail, sms)]

        done = command_line.run(
            "cancel", "--queue", mail, f"--queue={sms}", "--yes", "--url", small_cluster[0]
        )

        assert [each.task()["status"] for each in handles] == ["pending", "pending"]
    assert done.returncode == 2
    assert f"--queue takes one value, but has {mail!r} and {sms!r}" in done.stderr


@pytest.mark.parametrize(
    ("arguments", "complaint"),
    [
        ("dlq retry --all --type a --type b", "--type takes one value"),
        ("dlq --type a --type b", "--type takes one value"),
        ("tenants --queue a --queue b", "--queue takes one value"),
        ("events --kind failed --kind expired", "--kind takes one value"),
        ("dlq --queue mail retry --all", "--queue has no effect before `retry`"),
    ],
)
def test_subcommands_drop_no_filter(command_line, free_port, arguments, complaint):
    done = command_line.run(*arguments.split(), QUORATE_URL=f"127.0.0.1:{free_port}")

    assert done.returncode == 2
    assert complaint in done.stderr


def test_a_script_can_override_a_setting_and_repeat_a_value(command_line, small_cluster, free_port):
    urls = ("--url", f"127.0.0.1:{free_port}", "--url", small_cluster[0])

    done = command_line.run("tasks", "--queue", "a", "--queue", "a", *urls)

    assert done.returncode == 0
    assert done.stderr == "quorate: --url is given 2 times, and only the last value counts\n"


def options_of(command):
    yield from (each for each in command.params if isinstance(each, click.Option))
    if isinstance(command, click.Group):
        context = click.Context(command)
        for name in command.list_commands(context):
            yield from options_of(command.get_command(context, name))


def test_every_option_that_selects_is_a_filter():
    single = [each for each in options_of(quorate) if not (each.is_flag or each.multiple)]

    selecting = [each for each in single if (each.help or "").startswith("Only ")]

    assert len(selecting) > 100
    assert [each.opts for each in selecting if not isinstance(each, Filter)] == []
