"""During a deployment, a released process may deliver a submission that a new one has stored."""

import subprocess
import sys

from quorate import task
from tests.upgrade.released import REPOSITORY, program


def test_a_release_delivers_a_submission_with_implicit_options(released_root, quorate_cluster):
    def stored(**options):
        return (
            task("charge", **options)(lambda: None)
            .using(idempotency_key="k")
            .submission()
            .to_json()
        )

    sender = program(released_root, "tests.upgrade.stored_submission")

    for text in (stored(timeout=10), stored(timeout=30)):
        command = [sys.executable, "-m", *sender, quorate_cluster.url, text]
        subprocess.run(command, cwd=REPOSITORY, check=True, timeout=120)

    assert len(quorate_cluster.submitted(task("charge")(lambda: None))) == 1
