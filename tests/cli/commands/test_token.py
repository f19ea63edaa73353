"""`quorate token new`."""

import pytest
from click.testing import CliRunner

from quorate.cli.commands.token import new

pytestmark = pytest.mark.slow


@pytest.mark.parametrize(
    ("roles", "is_advised"),
    [("work", True), ("work submit", False), ("work admin", False), ("read", False)],
)
def test_a_worker_without_the_role_submit_is_told_when_it_needs_it(roles, is_advised):
    flags = [f"--role={role}" for role in roles.split()]

    result = CliRunner().invoke(new, ["app", *flags])

    assert ("needs --role submit too" in result.stderr) is is_advised
    assert result.stdout.startswith("[[token]]")
