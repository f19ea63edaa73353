"""What the stand-ins for providers share: OpenID Connect's code flow, as the standards require it.

They import nothing of the product. Each rule names its source, or is marked as unconfirmed. Where
sources differ, the stricter one counts. `owner/name#1` is an issue or a pull request on GitHub.
Errors without a source have our own wording.
"""

import base64
import json
import threading
import time
from functools import cache
from hashlib import sha256
from http.server import BaseHTTPRequestHandler, ThreadingHTTPServer
from secrets import token_urlsafe
from urllib.parse import parse_qsl, unquote_plus, urlencode, urlsplit

from joserfc import jwt
from joserfc.jwk import RSAKey

CLIENT = "quorate"
SECRET = "s3cret~of.the-client_"  # noqa: S105 - Only the stand-ins take it.
EMAIL = "ann@example.com"
DISCOVERY = "/.well-known/openid-configuration"


class Refused(Exception):
    """RFC 6749, §5.2."""

    def __init__(self, error, description, status=400):
        self.status, self.body = status, {"error": error, "error_description": description}


@cache
def key(name):
    return RSAKey.generate_key(2048, {"kid": name})


def challenge_of(verifier):
    return base64.urlsafe_b64encode(sha256(verifier.encode()).digest()).decode().rstrip("=")


class StandIn:
    """A provider with one client and one person, who is logged in already.

    Subclasses write the real addresses. Each host gets its own port on the loopback address.
    """

    name: str  # In the manual's table.
    hosts: tuple[str, ...]
    issuer: str
    scopes: tuple[str, ...]
    unknown_scope: str
    wrong_secret: tuple[str, str]
    life_seconds = 3600

    def __init__(self, setup, redirect_uris):
        """*setup* is what the manual tells the administrator to do at the provider."""
        self.setup, self.redirect_uris = setup, redirect_uris
        self.secret = SECRET
        self.groups = ["billing"]
        self.keys = [key("first")]  # The last one signs.
        self.refresh_tokens = {}  # The login of each.
        self.requested = []  # All addresses.
        self._codes, self._servers = {}, {}

    def __enter__(self):
        for host in self.hosts:
            server = self._servers[host] = ThreadingHTTPServer(("127.0.0.1", 0), _Handler)
            server.stand_in, server.host = self, host
            threading.Thread(target=server.serve_forever, args=[0.005]).start()
        return self

    def __exit__(self, *_):
        for server in self._servers.values():
            server.shutdown()
            server.server_close()

    def local(self, text):
        for host, server in self._servers.items():
            text = text.replace(f"https://{host}", f"http://127.0.0.1:{server.server_port}")
        assert "https://" not in text, f"no stand-in for a host in {text}"
        return text

    def signed(self, claims):
        """A claim that is None is left out."""
        now = int(time.time())
        usual = {"iss": self.local(self.issuer), "aud": CLIENT, "iat": now}
        claims = usual | {"exp": now + self.life_seconds} | claims
        claims = {name: value for name, value in claims.items() if value is not None}
        return jwt.encode({"alg": "RS256", "kid": self.keys[-1].kid}, claims, self.keys[-1])

    def descriptions(self):
        """The discovery documents, by the address before `DISCOVERY`."""
        raise NotImplementedError

    def claims(self, login):
        """The claims of the ID token for this authorization request."""
        raise NotImplementedError

    def public_keys(self):
        return [each.as_dict(private=False, use="sig", alg="RS256") for each in self.keys]

    def check_client(self, basic, form):
        if basic and "client_secret" in form:  # RFC 6749, §2.3.
            raise Refused("invalid_request", "The client uses two ways to authenticate.")
        if (basic or (form.get("client_id"), form.get("client_secret"))) != (CLIENT, self.secret):
            raise Refused(*self.wrong_secret, status=401)

    def gives_refresh_token(self, login):
        return "offline_access" in login["scope"]

    def renewed(self, login, _form):
        return self.id_token(login) | self.refresh_token(login)

    def id_token(self, login):
        if "openid" not in login["scope"]:
            return {}
        usual = {"iss": login["iss"], "nonce": login.get("nonce")}
        return {"id_token": self.signed(usual | self.claims(login))}

    def refresh_token(self, login):
        self.refresh_tokens[token := token_urlsafe()] = login
        return {"refresh_token": token}

    def answer(self, method, address, given, basic):
        """A JSON object, or the target of a redirect."""
        self.requested.append(address)
        for url, described in self.descriptions().items():
            if (method, address) == ("GET", url + DISCOVERY):
                return json.loads(self.local(json.dumps(described)))
            if (method, address) == ("GET", described["jwks_uri"]):
                return {"keys": self.public_keys()}
            if (method, address) == ("GET", described["authorization_endpoint"]):
                return self._authorize(described, given)
            if (method, address) == ("POST", described["token_endpoint"]):
                self.check_client(basic, given)
                usual = {"token_type": "Bearer", "expires_in": self.life_seconds}
                return usual | {"access_token": token_urlsafe()} | self._tokens(given)
        raise Refused("not_found", "There is no such page.", status=404)

    def _authorize(self, described, query):
        # RFC 6749, §4.1.2.1: only these two errors are not sent to the client.
        if query.get("client_id") != CLIENT or query.get("redirect_uri") not in self.redirect_uris:
            raise Refused("invalid_request", "Unknown client_id or redirect_uri.")
        login = query | {"scope": query["scope"].split(), "iss": self.local(described["issuer"])}
        if (query.get("response_type"), query.get("code_challenge_method")) != ("code", "S256"):
            answer = {"error": "invalid_request"}
        elif not set(login["scope"]) <= set(described.get("scopes_supported", self.scopes)):
            answer = {"error": "invalid_scope", "error_description": self.unknown_scope}
        else:
            answer = {"code": f"4/{token_urlsafe()}"}  # It must be escaped in an address.
            self._codes[answer["code"]] = login
        if described.get("authorization_response_iss_parameter_supported"):  # RFC 9207, §2.
            answer["iss"] = login["iss"]
        return f"{query['redirect_uri']}?{urlencode(answer | {'state': query['state']})}"

    def _tokens(self, form):
        if form.get("grant_type") == "refresh_token":
            return self._renew(form)
        # RFC 6749, §4.1.2 and §4.1.3, and RFC 7636, §4.6.
        login = self._codes.pop(form.get("code"), None)
        if login is None or form.get("grant_type") != "authorization_code":
            raise Refused("invalid_grant", "The code is unknown or used.")
        if form.get("redirect_uri") != login["redirect_uri"]:
            raise Refused("invalid_grant", "The redirect_uri has changed.")
        if challenge_of(form.get("code_verifier", "")) != login["code_challenge"]:
            raise Refused("invalid_grant", "The code_verifier is wrong.")
        more = self.refresh_token(login) if self.gives_refresh_token(login) else {}
        return self.id_token(login) | more

    def _renew(self, form):
        """RFC 6749, §6. The new ID token has no nonce (OpenID Connect Core, §12.2)."""
        login = self.refresh_tokens.get(form.get("refresh_token"))
        if login is None:
            raise Refused("invalid_grant", "The refresh token is revoked.")
        scope = form.get("scope", "").split() or login["scope"]
        if not set(scope) <= set(login["scope"]):
            raise Refused("invalid_scope", "The scope is wider than that of the login.")
        return self.renewed(login | {"scope": scope, "nonce": None}, form)


class _Handler(BaseHTTPRequestHandler):
    def do_GET(self):
        self._answer(urlsplit(self.path).query)

    def do_POST(self):
        body = self.rfile.read(int(self.headers["Content-Length"])).decode()
        is_form = self.headers.get_content_type() == "application/x-www-form-urlencoded"
        self._answer(body if is_form else "")

    def log_message(self, *_):
        pass

    def _answer(self, encoded):
        address = f"https://{self.server.host}{urlsplit(self.path).path}"
        given = dict(parse_qsl(encoded))
        try:
            value = self.server.stand_in.answer(self.command, address, given, self._basic())
            self.send_response(302 if isinstance(value, str) else 200)
        except Refused as refused:
            value = refused.body
            self.send_response(refused.status)
        if isinstance(value, str):
            self.send_header("Location", value)
        self.send_header("Content-Type", "application/json")
        self.end_headers()
        self.wfile.write(json.dumps(value).encode())

    def _basic(self):
        """RFC 6749, §2.3.1."""
        scheme, _, pair = self.headers.get("Authorization", "").partition(" ")
        if scheme != "Basic":
            return None
        return tuple(map(unquote_plus, base64.b64decode(pair).decode().split(":", 1)))
