"""The examples run unchanged on a real cluster, and do what they say."""

from __future__ import annotations

import runpy
import subprocess
import sys
import zlib

import pytest

from examples import images
from quorate import Context, GiveUp
from quorate.testing.cluster import MemoryCluster
from tests.manual.pages import ROOT, block


@pytest.mark.long
async def test_the_program_of_thumbnails_runs(
    quorate_cluster: MemoryCluster, capsys: pytest.CaptureFixture[str]
) -> None:
    quorate_cluster.serve(images.thumbnail)

    await images.main()

    first, second = capsys.readouterr().out.splitlines()
    assert first.startswith("100 thumbnails, ")
    assert second.endswith("failed: 4 pixels cannot be divided into rows of 64")


@pytest.mark.long
async def test_it_takes_more_images_than_fit_into_a_request(quorate_cluster: MemoryCluster) -> None:
    quorate_cluster.serve(images.thumbnail)

    assert len(await images.make_thumbnails([bytes(4)] * 1_001, width_px=2)) == 1_001


def test_its_handler_is_tested_without_a_cluster() -> None:
    small = images.thumbnail(Context(), bytes(range(64)), width_px=8, every=4)

    assert zlib.decompress(small) == bytes([0, 4, 32, 36])
    with pytest.raises(GiveUp):
        images.thumbnail(Context(), b"torn", width_px=8)


def test_its_handler_runs_from_a_program_without_a_loop(quorate_cluster: MemoryCluster) -> None:
    quorate_cluster.serve(images.thumbnail)

    made = images.thumbnail.submit(bytes(64), width_px=8).result(timeout=10)

    assert zlib.decompress(made) == bytes(4)


@pytest.mark.long
def test_the_program_of_the_readme_runs(quorate_cluster, tmp_path):
    readme = (ROOT / "README.md").read_text()
    program = tmp_path / "my_tasks.py"
    program.write_text(block("README.md", "# my_tasks.py"))
    greet = runpy.run_path(str(program), run_name="my_tasks")["greet"]
    quorate_cluster.serve(greet)

    environment = {"QUORATE_URL": quorate_cluster.url}
    printed = subprocess.check_output([sys.executable, program], env=environment, text=True)

    assert printed == "Hello World\n"
    assert '{"type": "my_tasks.greet"' in readme
