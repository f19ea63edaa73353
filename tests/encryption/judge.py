"""Reads and writes the format of docs/reference/encryption.md, and searches for a secret.

It imports nothing of Quorate, and uses other libraries for the ciphers and for MessagePack.
"""

import base64
import contextlib
import re
import zlib

import msgspec
from Crypto.Cipher import AES
from Crypto.Hash import HMAC, SHA256, SHA512

VARIABLE = "QUORATE_ENCRYPTION_KEYS"
KEY = "one:" + bytes(range(32)).hex()
NEW_KEY = "two:" + "2" * 64
WRONG_KEY = "one:" + "3" * 64
MARKER = "Zq7Marker9Xw4Vb1"


def derived(key, label, digest):
    return HMAC.new(bytes.fromhex(key.split(":")[1]), label, digest).digest()


def opened(envelope, key=KEY):
    method, key_id, encoded = envelope["$encrypted"].split(":")
    assert key.startswith(f"{key_id}:")
    body = base64.b64decode(encoded)
    if method == "gcm":
        cipher = AES.new(derived(key, b"quorate-gcm", SHA256), AES.MODE_GCM, nonce=body[:12])
        return msgspec.msgpack.decode(cipher.decrypt_and_verify(body[12:-16], body[-16:]))
    cipher = AES.new(derived(key, b"quorate-siv", SHA512), AES.MODE_SIV)
    return msgspec.msgpack.decode(cipher.decrypt_and_verify(body[16:], body[:16]))


def sealed(value):
    nonce = bytes(12)
    cipher = AES.new(derived(KEY, b"quorate-gcm", SHA256), AES.MODE_GCM, nonce=nonce)
    body = nonce + b"".join(cipher.encrypt_and_digest(msgspec.msgpack.encode(value)))
    return {"$encrypted": f"gcm:one:{base64.b64encode(body).decode()}"}


def shows(content, marker=MARKER):
    """Whether *content* has the marker: as it is, in hexadecimal, in Base64, or compressed."""
    content = content if isinstance(content, bytes) else repr(content).encode()
    raw = marker.encode()
    forms = [raw, raw.hex().encode(), *(base64.b64encode(raw[at : at + 12]) for at in range(3))]
    parts = [content]
    for found in re.finditer(rb"\x78[\x01\x5e\x9c\xda]|\x1f\x8b\x08", content):
        with contextlib.suppress(zlib.error):
            parts.append(zlib.decompressobj(47).decompress(memoryview(content)[found.start() :]))
    return any(form in part for form in forms for part in parts)
