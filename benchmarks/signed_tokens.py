"""Measures a node's processor time for a request with a signed token, beside a static token.

The two take turns many times a second, because the speed of a shared host changes.
"""

from __future__ import annotations

import argparse
import json
import sys
import tempfile
import threading
import time
from collections.abc import Iterator
from contextlib import closing, contextmanager
from functools import partial
from http.client import HTTPConnection
from http.server import HTTPServer, SimpleHTTPRequestHandler
from pathlib import Path
from statistics import median

import jwt
from cryptography.hazmat.primitives.asymmetric import rsa

from benchmarks.results import Result
from quorate.gateway.access.tokens import digest_of, format_token, new_token, token_of
from quorate.testing.cluster import MemoryCluster

BAR = 1.02  # The target is 1. The rest is for noise.
REQUESTS_A_TURN = 50
REQUESTS = {"read": ("GET", "/access", None), "submit": ("POST", "/tasks", '{"type":"a","data":1}')}
ISSUER = """
[[issuer]]
name = "sso"
url = "{url}"
keys_url = "{url}/keys"
audience = "quorate"
rule = [{{ when.groups = "group-1", roles = ["submit"] }}]
"""


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("--rounds", type=int, default=200)
    rounds = parser.parse_args().rounds
    if rounds < 1:
        parser.error(f"--rounds must be at least 1, not {rounds}")
    with tempfile.TemporaryDirectory() as folder, issuer(Path(folder)) as (url, signed):
        static, path = new_token(), Path(folder, "tokens.toml")
        entry = format_token(token_of("the-app", digest_of(static), ["submit"], []))
        path.write_text(entry + ISSUER.format(url=url))
        with MemoryCluster(tokens_file=path) as cluster:
            shown = {
                f"signed_{kind}_ratio": compare(cluster.url, kind, static, signed, rounds).report()
                for kind in REQUESTS
            }
    print(json.dumps(shown, indent=2))
    sys.exit(0 if all(result["met"] for result in shown.values()) else 1)


@contextmanager
def issuer(folder: Path) -> Iterator[tuple[str, str]]:
    """Serve a key. Yields the issuer's URL, and a token of a usual size."""
    key = rsa.generate_private_key(65_537, 2_048)
    public = jwt.algorithms.RSAAlgorithm.to_jwk(key.public_key(), as_dict=True)
    private = jwt.PyJWK(jwt.algorithms.RSAAlgorithm.to_jwk(key, as_dict=True))
    (folder / "keys").write_text(json.dumps({"keys": [public]}))
    with HTTPServer(("127.0.0.1", 0), partial(SimpleHTTPRequestHandler, directory=folder)) as keys:
        threading.Thread(target=keys.serve_forever).start()
        url, groups = f"http://127.0.0.1:{keys.server_port}", [f"group-{n}" for n in range(30)]
        claims = {"iss": url, "aud": "quorate", "sub": "ann", "exp": time.time() + 86_400}
        try:
            yield url, jwt.encode(claims | {"groups": groups}, private, "RS256")
        finally:
            keys.shutdown()


def compare(url: str, kind: str, static: str, signed: str, rounds: int) -> Result:
    host = url.removeprefix("http://")
    with closing(HTTPConnection(host)) as one, closing(HTTPConnection(host)) as other:
        turns = [partial(turn, one, kind, static), partial(turn, other, kind, signed)]
        pairs = []
        for number in range(rounds + 1):
            step = 1 if number % 2 else -1  # Each goes first equally often.
            pairs.append([each() for each in turns[::step]][::step])
    del pairs[0]  # The first use.
    static_us, signed_us = (round(median(times), 1) for times in zip(*pairs, strict=True))
    details = {"static_us": static_us, "signed_us": signed_us, "token_bytes": len(signed)}
    return Result(value=median(new / old for old, new in pairs), bar=BAR, details=details)


def turn(connection: HTTPConnection, kind: str, token: str) -> float:
    """Microseconds for each request, in all threads but this one, which is the client."""
    headers = {"Authorization": f"Bearer {token}", "Content-Type": "application/json"}
    before = time.process_time() - time.thread_time()
    for _ in range(REQUESTS_A_TURN):
        connection.request(*REQUESTS[kind], headers)
        with connection.getresponse() as response:
            content = response.read()
            assert response.status < 300, content
    return (time.process_time() - time.thread_time() - before) * 1e6 / REQUESTS_A_TURN


if __name__ == "__main__":
    main()
