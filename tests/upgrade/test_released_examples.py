"""The examples of the last release still work."""

import re
import subprocess
import sys

import pytest

from tests.upgrade.released import LAST, NotInHistory, unpack


@pytest.mark.long
def test_the_example_application_of_the_last_release_passes_its_own_tests(tmp_path):
    try:
        root = unpack(LAST, tmp_path, ("examples", "pyproject.toml"))
    except NotInHistory as error:
        pytest.skip(str(error))
    command = [sys.executable, "-m", "pytest", "examples/newsletter"]

    done = subprocess.run(command, cwd=root, capture_output=True, text=True, check=False)

    assert done.returncode == 0, done.stdout + done.stderr
    assert re.search(r"= \d+ passed in ", done.stdout), "none may be skipped"
