"""The keys in `QUORATE_ENCRYPTION_KEYS`, and the ciphers that are derived from them.

No message shows a key. The library `cryptography` is imported only when a key is first used.
"""

from __future__ import annotations

import binascii
import hmac
import os
import re
from collections.abc import Iterator, Mapping
from contextlib import contextmanager
from functools import lru_cache

from quorate.base.errors import EncryptionError, how_to_install

VARIABLE = "QUORATE_ENCRYPTION_KEYS"
NONCE_BYTES = 12

_KEY = re.compile(r"([0-9a-z]{1,8}):([0-9a-fA-F]{64})")
_OF_TEST = "fixture:"  # The id of the key that `key_of_test` makes.
_ADVICE = "`quorate encryption-key` prints one"


class Key:
    """One key. Each of its uses has a key of its own, which is derived from *secret*."""

    def __init__(self, key_id: str, secret: bytes) -> None:
        try:
            from cryptography.exceptions import InvalidTag  # noqa: PLC0415 - It is an extra.
            from cryptography.hazmat.primitives.ciphers.aead import AESGCM, AESSIV  # noqa: PLC0415
        except ImportError:
            message = f"encrypted values need cryptography: {how_to_install('encryption')}"
            raise EncryptionError(message) from None
        self.id = key_id
        self._invalid: type[Exception] = InvalidTag
        self._gcm = AESGCM(hmac.digest(secret, b"quorate-gcm", "sha256"))
        self._siv = AESSIV(hmac.digest(secret, b"quorate-siv", "sha512"))
        self._for_digests = hmac.digest(secret, b"quorate-digest", "sha256")

    def encrypt(self, clear: bytes, *, is_deterministic: bool = False) -> str:
        """Return the text `METHOD:ID:BASE64`."""
        if is_deterministic:
            method, body = "siv", self._siv.encrypt(clear, None)
        else:
            nonce = os.urandom(NONCE_BYTES)
            method, body = "gcm", nonce + self._gcm.encrypt(nonce, clear, None)
        return f"{method}:{self.id}:{binascii.b2a_base64(body, newline=False).decode()}"

    def decrypt(self, method: str, encoded: str) -> bytes:
        """Reverse `encrypt`. Raises `EncryptionError` if this key has not written exactly that."""
        try:
            body = binascii.a2b_base64(encoded, strict_mode=True)
            if method == "siv":
                return self._siv.decrypt(body, None)
            return self._gcm.decrypt(body[:NONCE_BYTES], body[NONCE_BYTES:], None)
        except (self._invalid, ValueError):
            raise EncryptionError(
                f"the key {self.id!r} cannot decrypt the value: the value was changed, or its"
                " writer has another key with this id"
            ) from None

    def digest(self, text: str) -> str:
        """A digest of *text* that nobody can compute without the key, in hexadecimal."""
        return hmac.digest(self._for_digests, text.encode(), "sha256").hex()


def new_key() -> str:
    """A random key with a random id, as the variable takes it."""
    return f"{os.urandom(4).hex()}:{os.urandom(32).hex()}"


def secrets_of_keys() -> list[str]:
    """The secret part of each key in the variable, even if that is not valid."""
    return [
        key.rpartition(":")[2] for key in os.environ.get(VARIABLE, "").replace(",", " ").split()
    ]


def has_keys() -> bool:
    """Whether somebody has given this process a key. That of `key_of_test` does not count."""
    text = os.environ.get(VARIABLE, "").strip()
    return bool(text) and not text.startswith(_OF_TEST)


def first_key() -> Key:
    """The key that encrypts. Raises `EncryptionError` if there is none."""
    for key in _parsed(os.environ.get(VARIABLE, "")).values():
        return key
    raise EncryptionError(f"an encrypted value needs a key, but {VARIABLE} is not set: {_ADVICE}")


def check_comparable() -> None:
    """Raise `EncryptionError` during a rotation, when equal values may look different."""
    if len(_parsed(os.environ.get(VARIABLE, ""))) > 1:
        raise EncryptionError(
            "unique tasks, inboxes and debouncing cannot compare encrypted arguments while"
            f" {VARIABLE} has several keys, because each key encrypts them differently: give a"
            " unique_key that is no secret, such as the id of a record"
        )


def key_of(key_id: str) -> Key:
    """The key with this id. Raises `EncryptionError` if there is none."""
    keys = _parsed(os.environ.get(VARIABLE, ""))
    if key_id not in keys:
        has = f"has only {', '.join(map(repr, keys))}" if keys else "is not set"
        raise EncryptionError(f"the key {key_id[:8]!r} is needed, but {VARIABLE} {has}")
    return keys[key_id]


@contextmanager
def key_of_test() -> Iterator[None]:
    """Set the variable to a new key for a while, unless it is set."""
    test_key = _OF_TEST + os.urandom(32).hex()
    os.environ.setdefault(VARIABLE, test_key)
    try:
        yield
    finally:
        if os.environ.get(VARIABLE) == test_key:
            del os.environ[VARIABLE]


@lru_cache(maxsize=1)
def _parsed(text: str) -> Mapping[str, Key]:
    keys: dict[str, Key] = {}
    for number, entry in enumerate(dict.fromkeys(text.replace(",", " ").split()), start=1):
        if (match := _KEY.fullmatch(entry)) is None:
            raise EncryptionError(
                f"key {number} in {VARIABLE} must be an id of up to 8 small letters or digits, a"
                f" colon and 64 hexadecimal digits: {_ADVICE}"
            )
        if match[1] in keys:
            raise EncryptionError(f"{VARIABLE} has two keys with the id {match[1]!r}")
        keys[match[1]] = Key(match[1], bytes.fromhex(match[2]))
    return keys
