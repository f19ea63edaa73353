"""What a command prints if the application's module cannot be imported."""

import re

import pytest

pytestmark = pytest.mark.slow


@pytest.mark.parametrize("source", ["def broken(:", "import missing_library", "1 / 0"])
def test_the_traceback_has_only_the_applications_files(command_line, tmp_path, source):
    (tmp_path / "shop.py").write_text(source)

    done = command_line.run("worker", "shop")

    assert done.returncode == 1
    assert re.findall(r'File "(.*)"', done.stderr) == [str(tmp_path / "shop.py")]
