"""What the manuals and the examples of the releases show still works."""

import re
import subprocess
import sys

import pytest

from tests.upgrade.released import RELEASES, REPOSITORY, NotInHistory, since, unpack

MANUAL = ("README.md", "docs", "examples")
PACKAGE = r"(?:quorate|cluster|gateway|node|chaos)(?:\.[a-z_]+)*"
IMPORT = re.compile(rf"\bfrom ({PACKAGE}) import (\([^)]*\)|\w+(?:, \w+)*)")
CLASS = re.compile(rf"[`\"']({PACKAGE})[.:]([A-Z][a-z]\w+)")
WITH_DJANGO = """
import django.conf
django.conf.settings.configure(INSTALLED_APPS=["quorate.django"])
django.setup()
"""


def unpacked(version, directory, *parts):
    try:
        return unpack(version, directory, parts)
    except NotInHistory as error:
        pytest.skip(str(error))


@pytest.mark.parametrize("version", RELEASES)
def test_every_name_that_a_manual_imports_or_names_can_be_imported(version, tmp_path):
    files = unpacked(version, tmp_path, *MANUAL).rglob("*")
    text = "\n".join(file.read_text() for file in files if file.suffix in (".md", ".py"))
    named = sorted({*IMPORT.findall(text), *CLASS.findall(text)})
    program = WITH_DJANGO + "\n".join(f"from {module} import {names}" for module, names in named)

    done = subprocess.run(
        [sys.executable, "-c", program], cwd=REPOSITORY, capture_output=True, text=True, check=False
    )

    assert len(named) >= 10
    assert done.returncode == 0, done.stderr


@pytest.mark.integration
@pytest.mark.parametrize("version", since("0.3.0"))
def test_the_example_application_of_a_release_passes_its_own_tests(version, tmp_path):
    root = unpacked(version, tmp_path, "examples", "pyproject.toml")
    command = [sys.executable, "-m", "pytest", "examples/newsletter"]

    done = subprocess.run(command, cwd=root, capture_output=True, text=True, check=False)

    assert done.returncode == 0, done.stdout + done.stderr
    assert re.search(r"= \d+ passed in ", done.stdout), "none may be skipped"
