"""Experiments hold in containers, on the image that Compose builds.

`tests/chaos` runs every experiment on local processes.
"""

import os
import subprocess
from contextlib import closing
from secrets import token_hex

import docker
import pytest

from quorate.chaos.checkers.verdicts import Status
from quorate.chaos.lab.runner import DOCKER, ClusterSite
from quorate.chaos.targets import compose
from quorate.chaos.targets.engine import Engine
from tests.chaos.explanations import explain
from tests.chaos.test_experiments import concluded
from tests.manual.pages import ROOT

pytestmark = pytest.mark.timeout(900)

# The commands of `chaos/README.md`, and the experiments that need the containers' disks or a bug.
NAMES = ["kill-a-worker", "kill-the-leader", "network-partition"]
NAMES += ["two-clusters", "every-node-has-the-same-bug"]


@pytest.mark.parametrize("name", NAMES)
async def test_an_experiment_holds(name, free_port):
    outcome = await concluded(name, ClusterSite(DOCKER, free_port), is_broken=False)

    assert outcome.status is Status.HELD, explain(outcome, outcome.sheet.promises)


def test_experiments_reuse_the_layers_that_compose_has_built(monkeypatch):
    monkeypatch.delenv("QUORATE_IMAGE", raising=False)
    engine, built = Engine.connect(), f"quorate:test-{token_hex(4)}"
    command = [*compose.find_command(), "build", "secret"]
    variables = {"QUORATE_IMAGE": built, "BASE_IMAGE": engine.base_image(ROOT)}
    subprocess.run(command, cwd=ROOT, env=os.environ | variables, check=True)

    used = engine.image_of(ROOT)

    with closing(docker.from_env()) as client:
        layers = [client.images.get(each).attrs["RootFS"] for each in (built, used)]
        client.images.remove(built)
    assert layers[0] == layers[1]
