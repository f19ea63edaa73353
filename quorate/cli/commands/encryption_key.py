"""`quorate encryption-key`: print a new key for encrypted values. It contacts no node."""

from __future__ import annotations

import click

from quorate.conversion.encryption.keys import new_key
from quorate.runtime.terminal import echo


@click.command("encryption-key")
def encryption_key() -> int:
    """Print a new key for values that are annotated Encrypted.

    Give it to your clients and workers as QUORATE_ENCRYPTION_KEYS, and not to the nodes. Keep a
    copy: without the key, nobody can read these values, not even from a backup.
    """
    echo(new_key())
    return 0
