"""`manage.py quorate_replay`: run one task in this terminal, without changing it."""

from __future__ import annotations

from quorate.cli.commands.replay import replay, replay_code
from quorate.django.management.parameters import Parameters
from quorate.django.management.trying import OF_SETTINGS, TryingCommand


class Command(TryingCommand):
    """Does for the project's tasks what `quorate replay` does."""

    help = "Run a task here, with the project's code. Nothing changes in the cluster."
    parameters = Parameters(replay, without=OF_SETTINGS)
    run = replay_code
