"""The systemd units in deploy/, checked with systemd's own tools."""

from __future__ import annotations

import shutil
import subprocess
from pathlib import Path

import pytest

DEPLOY = Path(__file__).resolve().parents[1] / "deploy"
# The highest exposure level that `systemd-analyze security` may report for each unit, multiplied by
# ten (0 is best, 100 is worst). A worker needs more privileges than a node, because it runs
# handlers.
EXPOSURES = {"quorate-node.service": 20, "quorate-worker.service": 55}


@pytest.fixture(params=EXPOSURES)
def unit(request: pytest.FixtureRequest, tmp_path: Path) -> Path:
    """A copy of a unit. It starts a program that exists on this host."""
    name: str = request.param
    text = (DEPLOY / name).read_text()
    assert "/opt/quorate/bin/quorate" in text
    unit = tmp_path / name
    unit.write_text(text.replace("/opt/quorate/bin/quorate", "/bin/true"))
    return unit


def analyze(*arguments: str | Path) -> subprocess.CompletedProcess[str]:
    """Run systemd's own checks."""
    program = shutil.which("systemd-analyze")
    if program is None:
        pytest.skip("systemd-analyze is not installed (Debian has it in the package systemd)")
    return subprocess.run(
        [program, *arguments], capture_output=True, text=True, timeout=60, check=False
    )


def test_systemd_accepts_the_unit(unit: Path) -> None:
    done = analyze("verify", unit)

    assert (done.returncode, done.stderr) == (0, "")


def test_the_unit_limits_what_its_processes_may_do(unit: Path) -> None:
    done = analyze("security", "--offline=true", f"--threshold={EXPOSURES[unit.name]}", unit)

    assert done.returncode == 0, done.stdout + done.stderr


@pytest.mark.scan
def test_each_unit_in_the_manual_survives_sighup() -> None:
    pages = (DEPLOY.parent / "docs").rglob("*.md")
    lines = [line for page in pages for line in page.read_text().splitlines()]

    assert not [line for line in lines if line.startswith("ExecStart=/") and "nohup" not in line]
