"""An OpenID Connect provider for tests, which can be stopped, can hang, and counts its requests.

It signs with joserfc, which shares no code with the product's library. Its login asks nothing, but
checks PKCE, and takes each code and each refresh token only once.
"""

import base64
import json
import threading
import time
from hashlib import sha256
from http.server import BaseHTTPRequestHandler, ThreadingHTTPServer
from secrets import token_hex
from urllib.parse import parse_qsl, urlencode, urlsplit

from joserfc import jwt
from joserfc.jwk import ECKey

from tests.ports import HOST

RULES = """
[[issuer.rule]]
when = { groups = "staff" }
roles = ["operate", "submit", "work"]

[[issuer.rule]]
when = { groups = ["docs", "writers"] }
roles = ["work"]
queues = ["docs.*"]

[[issuer.rule]]
when = { groups = "docs", team.country = "de" }
roles = ["submit"]
queues = ["billing.*"]
"""


def new_key():
    return ECKey.generate_key("P-256", {"kid": token_hex(4)})


def encoded(content):
    content = content if isinstance(content, bytes) else json.dumps(content).encode()
    return base64.urlsafe_b64encode(content).decode().rstrip("=")


class Issuer:
    def __init__(self, tls=None):
        self.keys = [new_key()]
        self.paths = []  # Of all requests.
        self.described = {}  # Replaces fields of its description.
        self.life_seconds = 600
        self.person = {}  # Replaces claims of the person who logs in.
        self.refresh_tokens = set()
        self.credential = None  # The secret that the client must send in the form.
        self.is_answering = threading.Event()
        self.is_answering.set()
        self._logins = {}
        self._server = ThreadingHTTPServer((HOST, 0), _Handler)
        self._server.issuer = self
        self._server.handle_error = lambda *_: None  # The node does not wait for a late answer.
        if tls is not None:
            self._server.socket = tls.wrap_socket(self._server.socket, server_side=True)
        self.url = f"{'https' if tls else 'http'}://{HOST}:{self._server.server_port}"

    def __enter__(self):
        threading.Thread(target=self._server.serve_forever, args=[0.01]).start()
        return self

    def __exit__(self, *_):
        self.stop()

    def stop(self):
        self.is_answering.set()
        self._server.shutdown()
        self._server.server_close()

    def entry(self, name="sso", more=""):
        """Its lines in a tokens file."""
        head = f'[[issuer]]\nname = "{name}"\nurl = "{self.url}"\nclient_id = "quorate"\n'
        return f"{head}{more}\n{RULES}\n"

    def claims(self, **changes):
        """A claim that is None is left out."""
        expires = int(time.time()) + self.life_seconds
        usual = {"iss": self.url, "aud": "quorate", "sub": "ann", "groups": ["staff"]}
        claims = usual | {"exp": expires, "jti": token_hex(4)} | changes
        return {name: value for name, value in claims.items() if value is not None}

    def token(self, key=None, header=None, **changes):
        key = key or self.keys[-1]
        header = {"alg": "ES256", "kid": key.kid} | (header or {})
        header = {name: value for name, value in header.items() if value is not None}
        return jwt.encode(header, self.claims(**changes), key, [header["alg"]])

    def answer(self, path, given):
        """The status, and the body or the target of a redirect."""
        if path == "/keys":
            return 200, {"keys": [key.as_dict(private=False) for key in self.keys]}
        if path == "/authorize":
            self._logins[code := token_hex(8)] = given
            return (
                302,
                f"{given['redirect_uri']}?{urlencode({'code': code, 'state': given['state']})}",
            )
        if path == "/token":
            return self._tokens(given)
        if path == "/moved":
            return 302, f"{self.url}/keys"
        return 200, {
            "issuer": self.url,
            "jwks_uri": f"{self.url}/keys",
            "authorization_endpoint": f"{self.url}/authorize",
            "token_endpoint": f"{self.url}/token",
        } | self.described

    def _tokens(self, given):
        if given.get("client_secret") != self.credential:
            return 401, {"error": "invalid_client"}
        login = {}
        if given["grant_type"] == "refresh_token":
            is_valid = given["refresh_token"] in self.refresh_tokens
            self.refresh_tokens.discard(given["refresh_token"])
            if not is_valid:  # A second use ends the login (RFC 9700, §4.14.2).
                self.refresh_tokens.clear()
        else:
            login = self._logins.pop(given["code"], {})
            proof = {
                "code_challenge": encoded(sha256(given["code_verifier"].encode()).digest()),
                "code_challenge_method": "S256",
                "redirect_uri": given["redirect_uri"],
                "client_id": given["client_id"],
            }
            is_valid = proof.items() <= login.items()
        if not is_valid:
            return 400, {"error": "invalid_grant"}
        self.refresh_tokens.add(refresh_token := token_hex(8))
        token = self.token(**{"nonce": login.get("nonce")} | self.person)
        return 200, {"id_token": token, "refresh_token": refresh_token}


class _Handler(BaseHTTPRequestHandler):
    def do_GET(self):
        issuer, parts = self.server.issuer, urlsplit(self.path)
        form = self.rfile.read(int(self.headers.get("Content-Length", 0))).decode()
        issuer.paths.append(parts.path)
        issuer.is_answering.wait()
        status, value = issuer.answer(parts.path, dict(parse_qsl(form or parts.query)))
        self.send_response(status)
        if status == 302:
            self.send_header("Location", value)
        self.end_headers()
        self.wfile.write(json.dumps(value).encode())

    do_POST = do_GET  # noqa: N815 - The library's name.

    def log_message(self, *_):
        pass
