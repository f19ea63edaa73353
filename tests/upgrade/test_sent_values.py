"""What a release sent for a value is sent unchanged, unless the release itself misread it."""

import json
import subprocess
import sys

import pytest

from tests.upgrade.conftest import with_releases
from tests.upgrade.released import REPOSITORY, program, since

MODULE = "tests.upgrade.sent_values"


def forms(module, version, folder):
    command = [sys.executable, "-m", *module, version, folder]
    done = subprocess.run(command, cwd=REPOSITORY, stdout=subprocess.PIPE, check=True, timeout=300)
    return json.loads(done.stdout)


@pytest.fixture(scope="module")
def now(tmp_path_factory):
    return forms([MODULE], "current", tmp_path_factory.mktemp("now"))


@with_releases(*since("0.5.0"))
def test_each_sample_keeps_its_form(release, released_root, now, tmp_path):
    before = forms(program(released_root, MODULE), release, tmp_path)

    changed = {name for name, form in before.items() if form[0] is not None and now[name] != form}
    corrected = {name for name in changed if now[name][1] and not before[name][1]}
    refused = {name for name in changed if now[name][0] is None and not before[name][1]}
    assert changed - corrected - refused == set()
    assert sum(is_right for _, is_right in before.values()) > 3_000
