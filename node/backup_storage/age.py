"""Encrypts and decrypts backups in the age format (https://age-encryption.org/v1), as streams.

Error messages never quote a text that may be a private key.
"""

from __future__ import annotations

import io
import itertools
import queue
import threading
from collections.abc import Callable, Iterable, Iterator, Sequence
from contextlib import closing
from pathlib import Path
from typing import Any, NewType

from quorate.base.backups.targets import Target, Writing
from quorate.base.errors import ConfigurationError, StorageDamaged, StorageError, how_to_install
from quorate.base.system.volumes import describe_error
from quorate.protocol.wire.saved_text import text_of

Recipient = NewType("Recipient", object)  # A public key.
Identity = NewType("Identity", object)  # A private key.

SUFFIX = ".age"
PRIVATE_KEY_START = "AGE-SECRET-KEY-"
_MAGIC_PREFIXES = (b"age-encryption.org/", b"-----BEGIN AGE ENCRYPTED FILE-----")
_IDENTITY_FILE_BYTES_MAX = 1024 * 1024


def parse_recipient(text: str) -> Recipient:
    """Read a public key.

    Raises:
        ConfigurationError: it is not a public key, or pyrage is not installed.
    """
    pyrage = _pyrage()
    try:
        return Recipient(pyrage.x25519.Recipient.from_str(text))
    except pyrage.RecipientError:
        quoted = repr(text[:80]) if text.startswith("age1") else "the value"
        raise ConfigurationError(
            f"{quoted} is not an age public key, which has 62 characters and begins with age1."
            " `age-keygen -y FILE` prints the public key of a private one"
        ) from None


def read_identities(path: Path) -> list[Identity]:
    """Read the private keys in a file as `age-keygen` writes it.

    Raises:
        ConfigurationError: the file has no keys or cannot be read, or pyrage is not installed.
    """
    pyrage = _pyrage()
    if PRIVATE_KEY_START in str(path).upper():
        raise ConfigurationError("give the name of a file with the private key, not the key itself")
    try:
        with path.open("rb") as file:
            text = text_of(file.read(_IDENTITY_FILE_BYTES_MAX), "replace")
    except OSError as error:
        raise ConfigurationError(f"cannot read {path}: {describe_error(error)}") from None
    keys = [line for line in map(str.strip, text.splitlines()) if line and line[0] != "#"]
    try:
        # A file without keys gets the same error as one with an invalid key.
        return [Identity(pyrage.x25519.Identity.from_str(key)) for key in keys or [""]]
    except pyrage.IdentityError:
        raise ConfigurationError(
            f"{path} is not a file of age private keys, whose lines begin with {PRIVATE_KEY_START}"
        ) from None


def has_suffix(name: str) -> bool:
    """Whether *name* is that of an encrypted file."""
    return name.lower().endswith(SUFFIX)


def is_encrypted(start: bytes) -> bool:
    """Whether a file that begins with *start* has the age format."""
    return start.startswith(_MAGIC_PREFIXES)


def encrypted(target: Target, recipients: Sequence[Recipient]) -> Target:
    """Wrap *target* so that it encrypts to *recipients*, if there are any."""
    return _Encrypted(target, recipients) if recipients else target


def decrypted(parts: Iterable[bytes], identities: Sequence[Identity], name: str) -> Iterator[bytes]:
    """Yield the content of the encrypted file *name*, whose bytes are *parts*.

    Raises:
        StorageError: none of *identities* fits.
        StorageDamaged: the file is damaged or cut short.
    """
    if not identities:
        raise StorageError(f"{name} is encrypted: give the file with its private key as --identity")
    pyrage = _pyrage()
    with closing(_Filter(pyrage.decrypt_io, identities)) as decrypting:
        # An empty part ends the input, so exactly one must come, at the end.
        for part in itertools.chain(filter(None, parts), [b""]):
            try:
                content = decrypting.feed(part)
            except (pyrage.DecryptError, OSError) as error:
                if "No matching keys" in str(error):
                    raise StorageError(
                        f"{name} was encrypted to another key than those of --identity"
                    ) from None
                raise StorageDamaged(
                    f"{name} is damaged or cut short: {error}. Use another backup"
                ) from None
            yield content


class _Encrypted(Target):
    def __init__(self, target: Target, recipients: Sequence[Recipient]) -> None:
        self.name = target.name
        self._target = target
        self._recipients = recipients

    def begin(self) -> Writing:
        return _Encrypting(self._target.begin(), self._recipients)

    def is_taken(self) -> bool:
        return self._target.is_taken()

    @property
    def sent_bytes(self) -> int:
        return self._target.sent_bytes


class _Encrypting:
    def __init__(self, writing: Writing, recipients: Sequence[Recipient]) -> None:
        self._writing = writing
        self._filter = _Filter(_pyrage().encrypt_io, recipients)

    def add(self, part: bytes) -> None:
        if part:
            self._writing.add(self._filter.feed(part))

    def commit(self) -> int:
        self._writing.add(self._filter.feed(b""))
        return self._writing.commit()

    def discard(self) -> None:
        # This drops the last chunk, so the reader of a pipe sees that the file is cut short.
        self._filter.close()
        self._writing.discard()


class _Filter:
    """Lets the caller pass the input of a pyrage function part by part.

    pyrage pulls its input from a file, so it runs on a thread that takes turns with the caller.
    This object is both its input and its output file (`read`, `write`, `flush`). The real I/O stays
    with the caller, because pyrage ignores an error of its last write.
    """

    def __init__(self, function: Callable[..., None], keys: Sequence[object]) -> None:
        self._inputs: queue.SimpleQueue[bytes] = queue.SimpleQueue()
        # The thread hands control back here: None if it needs input or is done, or else its error.
        self._turns: queue.SimpleQueue[BaseException | None] = queue.SimpleQueue()
        self._input = io.BytesIO()
        self._is_ended = False
        self._output: list[bytes] = []
        self._thread = threading.Thread(
            target=self._run, args=(function, list(keys)), name="age", daemon=True
        )
        self._thread.start()
        self._wait()

    def feed(self, part: bytes) -> bytes:
        """Return the output that *part* causes. An empty part ends the input."""
        self._inputs.put(part)
        self._wait()
        output = b"".join(self._output)
        self._output.clear()
        return output

    def close(self) -> None:
        self._inputs.put(b"")
        self._thread.join()

    def read(self, size: int) -> bytes:
        while not (content := self._input.read(size)) and not self._is_ended:
            self._turns.put(None)
            part = self._inputs.get()
            self._input, self._is_ended = io.BytesIO(part), not part
        return content

    def write(self, content: bytes) -> int:
        self._output.append(content)
        return len(content)

    def flush(self) -> None:
        pass

    def _wait(self) -> None:
        if error := self._turns.get():
            raise error

    def _run(self, function: Callable[..., None], keys: list[object]) -> None:
        try:
            function(self, self, keys)
            # Input after the end of the file would otherwise wait for this thread for ever.
            self._turns.put(OSError("bytes follow its end") if self.read(1) else None)
        except BaseException as error:  # noqa: BLE001 - The caller raises it.
            self._turns.put(error)


def _pyrage() -> Any:
    try:
        import pyrage  # noqa: PLC0415 - It is optional.
    except ImportError:
        raise ConfigurationError(f"encryption needs pyrage: {how_to_install('age')}") from None
    return pyrage
