"""Which cluster a program without an address reaches, if `quorate up` could not have port 5000."""

import pytest

pytestmark = pytest.mark.long

DEFAULT = "http://127.0.0.1:5000"
NOT_FOUND = "do not reach this cluster"
CHOOSING = "from quorate.client.defaults import *; print(*default_settings().urls)"


def chosen(laptop, before=""):
    return laptop.run("python", "-c", before + CHOOSING).stdout.strip()


@pytest.mark.slow
def test_a_command_finds_the_cluster_and_says_so(laptop):
    laptop.take_port()
    _, url, told = laptop.up()

    done = laptop.run("quorate", "submit", "noop")

    assert done.returncode == 0, done.stderr
    assert done.stderr.count(f"using the cluster of `quorate up` at {url}") == 1
    assert NOT_FOUND not in told


def test_an_address_that_is_given_is_never_replaced(laptop):
    laptop.take_port()
    laptop.up()

    done = laptop.run("quorate", "submit", "noop", "--url", DEFAULT, "--patience", "0")
    laptop.environment["QUORATE_URL"] = DEFAULT

    assert "it is not a node" in done.stderr
    assert chosen(laptop) == DEFAULT


@pytest.mark.parametrize("is_taken", [False, True])
def test_a_second_cluster_takes_no_clients_from_the_first_and_says_so(laptop, is_taken):
    if is_taken:
        laptop.take_port()
    _, first, _ = laptop.up()

    _, _, told = laptop.up()

    assert chosen(laptop) == first
    assert NOT_FOUND in told


def test_clients_stay_with_whatever_may_be_a_cluster(laptop):
    listener = laptop.take_port()
    _, moved, _ = laptop.up()
    expected = {
        (404, "application/json"): moved,
        (200, "text/html"): moved,
        (0, ""): DEFAULT,  # A tunnel to a node that is down.
        (502, "text/html"): DEFAULT,
        (401, "text/html"): DEFAULT,
        (403, "application/problem+json"): DEFAULT,
    }

    found = {}
    for answer in expected:
        listener.kill()
        listener.wait()
        listener = laptop.take_port(*answer)
        found[answer] = chosen(laptop)

    assert found == expected


def test_a_cluster_that_gets_the_port_later_gets_the_clients(laptop):
    listener = laptop.take_port()
    laptop.up()
    listener.kill()
    listener.wait()

    _, url, _ = laptop.up()

    assert chosen(laptop) == url == DEFAULT


def test_clients_find_the_cluster_after_the_host_name_has_changed(laptop):
    laptop.take_port()
    _, url, _ = laptop.up()

    assert chosen(laptop, "import socket; socket.gethostname = lambda: 'cafe.local'; ") == url


def test_a_cluster_of_another_host_with_the_same_home_does_not_count(laptop):
    laptop.take_port()
    laptop.up()
    elsewhere = ("unshare", "--uts", "--pid", "--fork", "--mount-proc", "python", "-c")
    program = "import socket; socket.sethostname('other'); " + CHOOSING

    assert laptop.run(*elsewhere, program).stdout.strip() == DEFAULT


def test_the_address_of_a_killed_cluster_does_not_count(laptop):
    laptop.take_port()
    process, _, _ = laptop.up()

    process.kill()
    process.wait()

    assert chosen(laptop) == DEFAULT


def test_a_cluster_that_has_asked_for_another_port_gets_no_clients(laptop):
    laptop.take_port()

    laptop.up("--port=6000")

    assert chosen(laptop) == DEFAULT
