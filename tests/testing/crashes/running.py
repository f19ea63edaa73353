"""Runs pytest as its user would, and reads its report."""

import os
import re
import subprocess
import sys
import tempfile
from pathlib import Path
from typing import NamedTuple
from xml.etree import ElementTree as ET


class Results(NamedTuple):
    """Each test's error, which is None if it has passed, and all that pytest has printed."""

    errors: dict
    output: str

    def summary(self, test):
        """What the summary says about *test*, with its further lines."""
        (found,) = re.findall(
            rf"^\S+::{re.escape(test)}: (.*(?:\n  .*)*)", self.output, re.MULTILINE
        )
        return found


def write_files(directory, files):
    for name, text in files.items():
        (directory / name).parent.mkdir(parents=True, exist_ok=True)
        (directory / name).write_text(text.removeprefix("\n"))


def place_of(files, comment):
    """The file and the number of the line that ends in this comment."""
    (place,) = (
        f"{name}:{number}"
        for name, text in files.items()
        for number, line in enumerate(text.removeprefix("\n").splitlines(), 1)
        if line.endswith(f"# {comment}.")
    )
    return place


def run_pytest(directory, *arguments, plugins=(), program=("pytest",), given="", **variables):
    """Only Quorate's plugin and the given *plugins* are loaded, because the others take long."""
    loaded = [f"-p{each}" for each in ("quorate.testing.pytest_plugin", *plugins)]
    with tempfile.TemporaryDirectory() as scratch:
        report = Path(scratch, "report.xml")
        files = [f"--junitxml={report}", f"--basetemp={scratch}/base", "-pno:cacheprovider"]
        ended = subprocess.run(
            [sys.executable, "-m", *program, *loaded, *files, *arguments],
            cwd=directory,
            env=os.environ | {"PYTEST_DISABLE_PLUGIN_AUTOLOAD": "1"} | variables,
            input=given,
            capture_output=True,
            text=True,
            check=False,
        )
        assert report.exists(), ended
        cases = ET.parse(report).iter("testcase")  # noqa: S314 - pytest has just written it.
    errors = {
        f"{case.get('classname').rpartition('.')[2]}.{case.get('name')}": next(
            (each.get("message") for each in case if each.tag != "properties"), None
        )
        for case in cases
    }
    return Results(errors, ended.stdout + ended.stderr)
