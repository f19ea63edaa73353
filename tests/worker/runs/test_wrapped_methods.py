"""A worker leaves the standard library as it found it."""

import subprocess
import sys

import pytest

from quorate.worker.runs.wrapped_methods import WrappedMethod

pytestmark = pytest.mark.slow

PROGRAM = """
import logging, threading
from concurrent.futures import ThreadPoolExecutor
from quorate import task
from quorate.testing import MemoryCluster

def show(before=(logging.Logger.handle, ThreadPoolExecutor.submit)):
    print(logging.Logger.handle is before[0], ThreadPoolExecutor.submit is before[1])

@task("hang")
def hang():
    has_begun.set()
    threading.Event().wait()

has_begun = threading.Event()
with MemoryCluster() as cluster:
    cluster.serve(hang)
    show()
    cluster.stop_workers()
    show()
    cluster.serve(hang)
    %s
show()
"""


def wrapped():
    owner = type("Owner", (), {"name": lambda: "own"})
    return owner, WrappedMethod(owner, "name", lambda original: lambda: f"({original()})")


def test_the_last_user_restores_the_method():
    owner, method = wrapped()

    with method:
        with method:
            pass
        inside = owner.name()

    assert (inside, owner.name()) == ("(own)", "own")


def test_the_later_wrapper_of_another_library_stays():
    owner, method = wrapped()
    with method:
        owner.name = lambda ours=owner.name: f"[{ours()}]"

    with method:
        assert owner.name() == "[(own)]"


@pytest.mark.parametrize(
    "risk",
    [
        pytest.param("hang.submit(); has_begun.wait()", marks=pytest.mark.long),
        "from quorate import Encrypted",
    ],
)
def test_a_worker_restores_both_methods_unless_a_secret_could_still_be_logged(risk):
    printed = subprocess.check_output([sys.executable, "-c", PROGRAM % risk], text=True, timeout=60)

    assert printed.splitlines() == ["False False", "True True", "False True"]
