"""`manage.py quorate_check`: try the project's code against the cluster's unfinished tasks."""

from __future__ import annotations

from quorate.cli.commands.check import check, check_code
from quorate.django.management.parameters import Parameters
from quorate.django.management.trying import OF_SETTINGS, TryingCommand


class Command(TryingCommand):
    """Does for the project's tasks what `quorate check` does."""

    help = "Try the project's code against the cluster's unfinished tasks and schedules."
    parameters = Parameters(check, without=OF_SETTINGS)
    run = check_code
