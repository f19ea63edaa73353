"""`quorate maintenance`, `quorate operations` and `quorate restore --maintenance`."""

from pathlib import Path

import pytest

from quorate.cluster.snapshots.offline import read_directory
from quorate.cluster.state_machine.maintenance.records import Maintenance
from quorate.protocol.wire.ids import new_id

pytestmark = pytest.mark.slow

OLD_BACKUP = Path(__file__).parents[2] / "fixtures" / "version-0.2.backup"


def test_an_operator_holds_the_cluster_and_refuses_a_type(command_line, quorate_cluster):
    def said(*arguments):
        done = command_line.run(*arguments, QUORATE_URL=quorate_cluster.url)
        return done.stdout + done.stderr

    assert said("maintenance", "on", "--reason", "a bug").endswith(": a bug\n")
    assert "The cluster is in maintenance mode" in said("cluster")
    said("maintenance", "refuse", "bad")
    assert said("maintenance", "off").startswith("maintenance mode is off\nthe type bad is refused")
    assert "type_refused" in said("submit", "bad", "1")
    assert said("maintenance", "accept", "bad") == "maintenance mode is off\n"


def test_cancelling_an_operation_fails_if_it_comes_too_late(command_line, quorate_cluster):
    url = {"QUORATE_URL": quorate_cluster.url}
    started = command_line.run("queues", "purge", new_id(), "--yes", "--no-wait", **url)

    done = command_line.run("operations", "cancel", started.stdout.strip(), **url)

    assert (done.returncode, "had finished already" in done.stdout) == (1, True)


def test_a_backup_of_an_older_release_is_held(command_line, tmp_path):
    done = command_line.run("restore", str(OLD_BACKUP), "--data", "new", "--maintenance")

    assert "starts in maintenance mode" in done.stdout
    assert read_directory(tmp_path / "new").machine.state.of(Maintenance).mode is not None
