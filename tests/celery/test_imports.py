"""The transport is imported before a caller's deadline begins, and only if it is used."""

import subprocess
import sys

import pytest

pytestmark = pytest.mark.integration

PROGRAM = """
import os, sys
if sys.argv[2] == "finalize after kombu":
    import kombu.serialization
from celery import Celery

app = Celery(broker=sys.argv[1])
if sys.argv[2] != "fork":
    app.finalize()
elif os.fork():
    sys.exit(os.wait()[1])
before = set(sys.modules)
if sys.argv[1].startswith("quorate"):
    app.send_task("noop")
    print([name for name in sys.modules.keys() - before if name.startswith(("quorate", "aiohttp"))])
else:
    print([name for name in before if name.startswith("aiohttp")])
"""


@pytest.mark.parametrize("moment", ["finalize", "finalize after kombu", "fork"])
def test_the_first_publish_imports_nothing_of_quorate(make_site, moment):
    command = [sys.executable, "-c", PROGRAM, make_site().url, moment]

    assert subprocess.check_output(command, stderr=subprocess.STDOUT, text=True) == "[]\n"


@pytest.mark.parametrize("moment", ["finalize", "fork"])
def test_an_application_with_another_broker_does_not_import_the_client(moment):
    command = [sys.executable, "-c", PROGRAM, "memory://", moment]

    assert subprocess.check_output(command, stderr=subprocess.STDOUT, text=True) == "[]\n"
