"""What the last release sent for a value is sent unchanged, unless it misread that itself."""

import json
import subprocess
import sys

import pytest

from tests.upgrade.released import REPOSITORY, program

pytestmark = pytest.mark.long

MODULE = "tests.upgrade.sent_values"


def forms(module, folder):
    command = [sys.executable, "-m", *module, folder]
    done = subprocess.run(command, cwd=REPOSITORY, stdout=subprocess.PIPE, check=True, timeout=300)
    return json.loads(done.stdout)


def test_each_sample_keeps_its_form(released_root, tmp_path_factory):
    now = forms([MODULE], tmp_path_factory.mktemp("now"))
    before = forms(program(released_root, MODULE), tmp_path_factory.mktemp("before"))

    changed = {name for name, form in before.items() if form[0] is not None and now[name] != form}
    corrected = {name for name in changed if now[name][1] and not before[name][1]}
    refused = {name for name in changed if now[name][0] is None and not before[name][1]}
    assert changed - corrected - refused == set()
    assert sum(is_right for _, is_right in before.values()) > 3_000
