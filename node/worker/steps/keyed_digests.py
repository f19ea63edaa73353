"""Decides which steps get keyed digests. With a plain digest, a reader could test guesses.

`matching.py` keeps the form in which a digest was saved, whatever is decided here.
"""

from __future__ import annotations

from contextlib import suppress
from copy import copy

from quorate.gateway.client.submissions import Submission
from quorate.gateway.conversion.annotations import signature_of
from quorate.gateway.conversion.encryption.envelopes import decrypt, is_marked, unmarked
from quorate.gateway.conversion.encryption.keys import Key, first_key
from quorate.gateway.conversion.results import encrypted_parameters
from quorate.gateway.conversion.scrubbing import RunSecrets, remember
from quorate.node.worker.handler import Handler
from quorate.node.worker.steps.journal import KEY_SEPARATOR
from quorate.node.worker.steps.kinds import Single


def prepare(step: Single, secrets: RunSecrets) -> None:
    """Set the key of a new function or child, if it or the run has an encrypted value.

    Raises:
        EncryptionError: the step needs a key, and there is none.
    """
    work, args, kwargs = step.call
    if type(work) is Submission:
        if is_marked(data := work.data):  # Its ciphertext differs in each run.
            clear = copy(work)
            clear.data = unmarked(secrets.run(decrypt, data))[0]
            step.call = (clear, args, kwargs)
    elif isinstance(work, Handler):
        if work.takes_encrypted:
            step.key_id = first_key().id
    elif step.returns.annotation.is_encrypted or encrypted_parameters(work):
        step.key_id = first_key().id
        secrets.run(_mask_arguments, step)
    # The key of the task's own data stays the same through a rotation.
    step.key_id = secrets.key_id or step.key_id


def keyed(key: Key, digest: str) -> str:
    """The keyed form of a *digest*, which names its key."""
    return f"{key.id}{KEY_SEPARATOR}{key.digest(digest)[: len(digest)]}"


def _mask_arguments(step: Single) -> None:
    function, args, kwargs = step.call
    remember(None)  # The function's local variables are secret in any case.
    for name, annotation in encrypted_parameters(function).items():
        # A function's arguments are not saved, so they need not have a plain form.
        with suppress(KeyError, TypeError, ValueError, OverflowError):
            annotation.encrypted(signature_of(function).bind(*args, **kwargs).arguments[name])
