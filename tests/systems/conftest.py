"""The fixture `laptop`."""

import pytest

from tests.systems.laptop import new_laptop


@pytest.fixture
def laptop(tmp_path):
    (tmp_path / "home").mkdir()
    with new_laptop(tmp_path / "home") as made:
        yield made
