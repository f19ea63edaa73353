"""What `make release` refuses, and that the tests open the fixtures that it records."""

import re
import shutil
import subprocess
import sys

import pytest

from tests.upgrade.released import REPOSITORY

pytestmark = pytest.mark.slow

CHART = "deploy/helm/quorate/Chart.yaml"
RECORDED = "tests/fixtures/released-99.0.0"


class Checkout:
    def __init__(self, root):
        self.root = root

    def git(self, *arguments):
        settings = ("user.name=test", "user.email=test@example.org", "commit.gpgsign=false")
        command = ["git", *(part for each in settings for part in ("-c", each)), *arguments]
        return subprocess.check_output(command, cwd=self.root, text=True).strip()

    def write(self, name, text):
        (self.root / name).parent.mkdir(parents=True, exist_ok=True)
        (self.root / name).write_text(text)

    def commit(self):
        self.git("add", "--all")
        self.git("commit", "--message=test")

    def set_version(self):
        for name in ("pyproject.toml", CHART):
            text = (REPOSITORY / name).read_text()
            self.write(name, re.sub(r'(?m)^((appV|v)ersion(: | = "))[\w.]+', r"\g<1>99.0.0", text))
        self.write("CHANGELOG.md", "## [99.0.0] - 2040-01-01\n")
        self.commit()

    def release(self, step="fixtures", *, status):
        command = [self.root / "scripts/release", sys.prefix, step]
        done = subprocess.run(command, capture_output=True, text=True, check=False)
        assert done.returncode == status, done.stdout + done.stderr
        return done.stderr


@pytest.fixture
def empty(tmp_path):
    """A repository with a final version and the script, but no code."""
    checkout = Checkout(tmp_path)
    checkout.git("init", "--quiet")
    (tmp_path / "scripts").mkdir()
    shutil.copy(REPOSITORY / "scripts/release", tmp_path / "scripts")
    checkout.set_version()
    return checkout


def test_an_unknown_step_is_refused(empty):
    assert "unknown step 'wheel'" in empty.release("wheel", status=1)


def test_uncommitted_changes_are_refused(empty):
    empty.write("CHANGELOG.md", "")

    assert "uncommitted changes" in empty.release(status=1)


@pytest.mark.parametrize("name", [CHART, "CHANGELOG.md"])
def test_a_file_that_lacks_the_version_is_named(empty, name):
    empty.write(name, "")
    empty.commit()

    assert f"{name} lacks" in empty.release(status=1)


def test_fixtures_that_are_not_committed_are_not_replaced(empty):
    empty.write(f"{RECORDED}/release.json", "{}")

    assert "is not committed" in empty.release(status=1)


def test_other_code_cannot_have_a_recorded_version(empty):
    empty.write(f"{RECORDED}/release.json", f'{{"commit": "{empty.git("rev-parse", "HEAD")}"}}')
    empty.write("cluster/new.py", "")
    empty.commit()

    assert "the code has changed" in empty.release(status=1)


@pytest.mark.long
def test_the_environment_keeps_its_sources(tmp_path):
    locating = [sys.executable, "-I", "-c", "import quorate; print(quorate.__file__)"]
    before = subprocess.check_output(locating)
    clone = Checkout(tmp_path)
    clone.git("clone", "--quiet", REPOSITORY, ".")

    clone.release("site", status=0)

    assert subprocess.check_output(locating) == before


@pytest.mark.long
@pytest.mark.timeout(2400)
def test_a_new_version_adds_one_folder_of_fixtures_that_pass_their_tests(tmp_path):
    clone = Checkout(tmp_path)
    clone.git("clone", "--quiet", REPOSITORY, ".")
    clone.set_version()

    clone.release(status=0)

    changed = clone.git("status", "--porcelain", "--", ".", ":!tests/upgrade/public_names.json")
    assert changed == f"?? {RECORDED}/"
