"""The name `quorate` on PyPI belongs to another project, so nothing may tell pip to fetch it."""

import re
import subprocess

import pytest

from tests.manual.pages import ROOT

pytestmark = pytest.mark.scan

# A requirement with an extra but no URL, or the bare name as an argument of an installer.
BY_NAME = re.compile(
    r"(?<![\w/.-])quorate\[[^\]\n]+\](?! @ )"
    r"|\b(pip[3x]? install|pipx run|uv (tool install|add)|uvx|poetry add)( +-\S+)*"
    r" +['\"]?quorate(?![\w/.\[-]| @ )"
)
# Tests give no instructions. In pyproject.toml, the name refers to the package itself.
EXEMPT = ("tests/", "pyproject.toml")


def test_no_instruction_installs_quorate_by_its_name():
    command = ["git", "grep", "-I", "-n", "quorate"]
    found = subprocess.run(command, cwd=ROOT, capture_output=True, text=True, check=True)

    lines = found.stdout.splitlines()

    assert [each for each in lines if BY_NAME.search(each) and not each.startswith(EXEMPT)] == []
