"""Commands read text files as editors and shells save them."""

from __future__ import annotations

import json
import subprocess
from codecs import BOM_UTF16_BE

import pytest
import trustme
from pyrage import x25519

from quorate import BlockingClient
from quorate.base.errors import ConfigurationError
from quorate.chaos.exercises.runs import NO_FAULT
from quorate.cli.checking.exports import read_export
from quorate.client.credentials import Credentials
from quorate.node.backup_storage.age import read_identities

pytestmark = pytest.mark.slow

FORMS = {
    "notepad": lambda text: text.replace("\n", "\r\n").encode("utf-8-sig"),
    "powershell": lambda text: text.replace("\n", "\r\n").encode("utf-16"),
    "big-endian": lambda text: BOM_UTF16_BE + text.encode("utf-16-be"),
    "without a mark": lambda text: text.encode("utf-16-le"),
}
in_every_form = pytest.mark.parametrize("form", FORMS.values(), ids=FORMS)


@in_every_form
def test_an_export(command_line, small_cluster, tmp_path, form):
    with BlockingClient(small_cluster) as client:
        task_id = client.submit("exported", "Zoë 🙂", queue="exported").id
    command_line.run("task", task_id, "--export", "task.json", "--url", small_cluster[0])
    path = tmp_path / "task.json"
    saved = form(path.read_text("utf-8"))

    path.write_bytes(saved)
    assert read_export(path).task["data"] == "Zoë 🙂"
    path.write_bytes(saved[:301])
    with pytest.raises(ConfigurationError, match="is cut off or damaged"):
        read_export(path)


@in_every_form
def test_a_private_key_for_backups(tmp_path, form):
    (tmp_path / "key").write_bytes(form(f"# created: today\n{x25519.Identity.generate()}\n"))

    assert len(read_identities(tmp_path / "key")) == 1


def test_data_on_standard_input(command_line, small_cluster):
    command = command_line.command("submit", "echo", "-", "--wait", "--url", small_cluster[0])

    done = subprocess.run(
        command, input=FORMS["powershell"]('"Zoë"\n'), capture_output=True, check=True
    )

    assert json.loads(done.stdout) == "Zoë"


@pytest.mark.long
def test_a_plan_of_a_simulation(command_line, tmp_path):
    plan = json.dumps(NO_FAULT.plan.as_json())
    (tmp_path / "plan").write_bytes(FORMS["powershell"](plan))
    (tmp_path / "cut").write_text(plan[:50])

    options = ("--until", "0.1", "--workloads", "tests.workloads")
    whole, cut = (
        command_line.run("chaos", "replay", "0", *options, "--plan", name)
        for name in ("plan", "cut")
    )

    assert whole.stderr == ""
    assert (cut.returncode, "cut is not a plan" in cut.stderr) == (2, True)


def test_a_certificate_may_have_a_mark_but_openssl_reads_no_utf_16(tmp_path):
    pem = trustme.CA().cert_pem.bytes().decode()
    for name in ("notepad", "powershell"):
        (tmp_path / name).write_bytes(FORMS[name](pem))

    assert Credentials.given(None, str(tmp_path / "notepad"), None, None).tls_context
    with pytest.raises(ConfigurationError, match="PEM file in UTF-8"):
        _ = Credentials.given(None, str(tmp_path / "powershell"), None, None).tls_context
