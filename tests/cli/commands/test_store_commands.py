"""`quorate store`, and the examples of the store's manual."""

import json
import re
from pathlib import Path

import pytest

pytestmark = pytest.mark.slow


@pytest.fixture
def run(quorate_cluster, command_line):
    return lambda *arguments: command_line.run("store", *arguments, "--url", quorate_cluster.url)


def test_a_script_takes_a_lock_and_releases_it(run):
    take = ("put", "locks", "007", '"ann"', "--if-version", "0", "--ttl", "600")
    version = run(*take).stdout.strip()

    lost = run(*take)

    assert (lost.returncode, lost.stderr) == (
        1,
        f"quorate: not stored: 007 has version {version}\n",
    )
    assert run("get", "locks", "007").stdout == '"ann"\n'
    assert re.search(rf'007 +{version} +\S+Z +"ann"', run("keys", "locks").stdout)
    assert [run("delete", "locks", "007", "--if-version", version).returncode for _ in "ab"] == [
        0,
        1,
    ]


def test_the_examples_of_the_manual_run_and_their_buckets_can_be_cleared(run):
    page = (Path(__file__).parents[3] / "docs/guide/store.md").read_text()
    examples = re.findall(r"```python\n(.*?)```", page, re.DOTALL)
    exec("".join(examples) + "client.close()", {})  # noqa: S102 - Our own manual.

    run("clear", "cursors", "--yes")

    assert json.loads(run("--json").stdout) == {"name": "import-17", "count": 1, "bytes": 1}
