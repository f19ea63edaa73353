"""No node or gateway serves strangers unless it is told to.

Each test has a network of its own, in which only the loopback interface exists.
"""

import subprocess
from contextlib import contextmanager

import pytest

from tests.deploy.networks import own_network, why_no_network
from tests.node.test_single_node import SECRET, TOKEN, get
from tests.waiting import until

pytestmark = pytest.mark.long

ADDRESS = "10.0.0.1"
NODE = ("node", "--data", "data", "--ephemeral")
GATEWAY = ("gateway", "--cluster", "node1=http://127.0.0.1:5000", "--http", f"{ADDRESS}:80")


@pytest.fixture
def serving(command_line):
    """Runs a command until the context ends, once it listens at *url*."""

    @contextmanager
    def run(url, *arguments, **variables):
        with command_line.running(*arguments, **variables) as process:
            until(lambda: get(f"{url}/livez")[0] == 200 or process.poll() is not None)
            assert process.poll() is None, process.stdout.read()
            yield process

    if reason := why_no_network():
        pytest.skip(reason)
    with own_network(f"address add {ADDRESS}/32 dev lo"):
        yield run


def status(url, token="a stranger"):  # noqa: S107
    return get(f"{url}/tasks", token)[0]


def test_a_node_starts_with_the_commands_that_its_refusal_prints(command_line, serving):
    url, node = f"http://{ADDRESS}:5000", (*NODE, "--http", f"{ADDRESS}:5000")
    refusal = command_line.run_fresh(*node, QUORATE_SECRET=SECRET)
    create, start = (command.split() for command in refusal.stderr.split("`")[1::2])

    with (command_line.directory / create[-1]).open("w") as file:
        command = command_line.command(*create[1:-2])
        made = subprocess.run(command, stdout=file, stderr=subprocess.PIPE, text=True, check=True)

    with serving(url, *node, *start[2:]):
        until(lambda: status(url, made.stderr.split()[-1]) == 200)
        assert (refusal.returncode, status(url)) == (2, 401)


@pytest.mark.parametrize(("variables", "expected"), [({}, 200), ({"QUORATE_TOKENS": TOKEN}, 401)])
def test_one_setting_allows_an_open_port_but_does_not_turn_tokens_off(serving, variables, expected):
    url = f"http://{ADDRESS}:5000"

    with serving(url, *NODE, "--http", "0.0.0.0:5000", "--allow-open-port", **variables):
        until(lambda: get(f"{url}/readyz")[0] == 200)
        assert status(url) == expected


def test_a_gateway_exposes_open_nodes_only_with_that_setting(command_line, serving):
    url = f"http://{ADDRESS}"
    with serving("http://127.0.0.1:5000", *NODE):
        until(lambda: status("http://127.0.0.1:5000") == 200)

        refusal = command_line.run_fresh(*GATEWAY)

        assert (refusal.returncode, "node1 needs no token" in refusal.stderr) == (2, True)
        with serving(url, *GATEWAY, "--allow-open-port"):
            assert status(url) == 200


def test_a_gateway_needs_no_secret_and_leaves_a_node_that_comes_back_open(serving):
    url, node_url = f"http://{ADDRESS}", "http://127.0.0.1:5000"
    with serving(url, *GATEWAY) as gateway:
        with serving(node_url, *NODE, QUORATE_TOKENS=TOKEN):
            until(lambda: status(url, TOKEN) == 200)
            assert status(url) == 401
        next(line for line in gateway.stdout if "is up" in line)
        next(line for line in gateway.stdout if "is down" in line)

        with serving(node_url, *NODE):
            until(lambda: status(node_url) == 200)
            assert status(url) == 503
