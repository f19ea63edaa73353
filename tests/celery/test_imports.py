"""The transport is imported before a caller's deadline begins, and only if it is used."""

import subprocess
import sys

import pytest

pytestmark = pytest.mark.long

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
    print([name for name in before if name.startswith(("aiohttp", "quorate.celery."))])
"""


@pytest.mark.parametrize("moment", ["finalize", "finalize after kombu", "fork"])
def test_the_first_publish_imports_nothing_of_quorate(make_site, moment):
    command = [sys.executable, "-c", PROGRAM, make_site().url, moment]

    assert subprocess.check_output(command, stderr=subprocess.STDOUT, text=True) == "[]\n"


@pytest.mark.parametrize("moment", ["finalize", "fork"])
def test_an_application_with_another_broker_loads_only_the_scheme(moment):
    command = [sys.executable, "-c", PROGRAM, "memory://", moment]

    printed = subprocess.check_output(command, stderr=subprocess.STDOUT, text=True)

    assert printed == "['quorate.celery.scheme']\n"


def test_another_broker_needs_none_of_the_private_names():
    program = """
import kombu.utils.url, os
del kombu.utils.url.sanitize_url
from celery import Celery

app = Celery(broker="memory://")
del app._preconf
os.fork()
"""

    assert not subprocess.check_output([sys.executable, "-c", program], stderr=subprocess.STDOUT)


@pytest.mark.parametrize("url", ["quorate://:{}@node1:5000,node2:5000", "redis://:{}@cache:6379/0"])
def test_a_report_hides_the_token_of_a_backend_that_is_not_loaded(url):
    app = f"celery.Celery(broker='memory://', backend={url.format('s3cret')!r})"
    command = [sys.executable, "-c", f"import celery; print({app}.bugreport())"]

    report = subprocess.check_output(command, text=True)

    assert url.format("**") in report.replace("*" * 8, "**")  # Celery 5.7 has the longer mask.
    assert "s3cret" not in report
