"""An empty setting, which a failed script leaves behind, never switches a protection off."""

import click
import pytest

from quorate.cli.commands.backup import backup
from quorate.cli.commands.gateway import gateway
from quorate.cli.commands.node import node

pytestmark = pytest.mark.slow

HTTPS = ("HTTP_TLS_CERT", "HTTP_TLS_KEY", "HTTP_TLS_CLIENT_CA")
OF_NODES = ("TLS_CERT", "TLS_KEY", "TLS_CA", "TOKENS_FILE", "BACKUP_DIR", "BACKUP_ENCRYPT_TO")
NODE = ["--id=node1", "--cluster=node1=127.0.0.1:1", "--data=data"]
GATEWAY = ["--cluster=node1=127.0.0.1:1"]


@pytest.mark.parametrize(
    ("command", "arguments", "name", "value"),
    [
        *((node, NODE, name, "") for name in ("SECRET_FILE", "AUDIT_READS_BY", *HTTPS, *OF_NODES)),
        *((gateway, GATEWAY, name, "") for name in HTTPS),
        *((backup, ["b"], "BACKUP_ENCRYPT_TO", value) for value in ("", " ", ",")),
    ],
)
def test_an_empty_variable_is_refused(monkeypatch, command, arguments, name, value):
    monkeypatch.setenv(f"QUORATE_{name}", value)

    with pytest.raises(click.UsageError, match=f"QUORATE_{name} is set but empty"):
        command.make_context("quorate", list(arguments))


@pytest.mark.parametrize(
    "name", ["tls-cert", "tls-key", "tls-ca", "backup-dir", "tokens-file", "audit-reads-by"]
)
def test_an_empty_option_is_refused(name):
    with pytest.raises(click.UsageError, match="is empty"):
        node.make_context("quorate", [*NODE, f"--{name}", ""])


def test_an_option_wins_over_its_empty_variable(monkeypatch):
    monkeypatch.setenv("QUORATE_TLS_CA", "")

    assert node.make_context("quorate", [*NODE, "--tls-ca=ca.pem"]).params["tls_ca"] == "ca.pem"
