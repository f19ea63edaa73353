"""The OpenID Connect issuers of the tokens file, and the rules that turn claims into grants.

It checks no signature and sends no request: the claims that it gets are trusted.
"""

from __future__ import annotations

import re
from collections.abc import Mapping
from hashlib import sha256
from ipaddress import ip_address
from pathlib import Path
from typing import Any, NamedTuple
from urllib.parse import quote, unquote, urlsplit

from quorate.base.errors import ConfigurationError
from quorate.cluster.state_machine.queue_patterns import matches
from quorate.gateway.access import grants
from quorate.gateway.access.grants import Grant, check_fields, grant_of, tables, within

Claims = Mapping[str, Any]

ISSUERS_MAX = 20
RULES_MAX = 1_000
NAME_CHARACTERS_MAX = 128  # As for a static token.
_NAME = re.compile(r"[A-Za-z0-9][A-Za-z0-9._-]{0,31}")
_DIGEST_CHARACTERS = 32
_UNESCAPED = "@:/|+="
_LOGIN_FIELDS = ("client_secret_file", "login_parameters", "other_clients")
_FIELDS = (
    "name", "url", "audience", "name_claim", "keys_url", "ca_file", "token_file", "client_id",
    "internal_url", "proxy", *_LOGIN_FIELDS, "rule",
)  # fmt: skip
_PROXY = re.compile(r"https?://([^\s/?#@]+@)?([\w.-]+|\[[\da-fA-F:]+\])(:\d{1,5})?/?", re.ASCII)
_SCOPE = "openid profile email"
# The parameters of a login that the code flow sets itself.
_RESERVED = re.compile(r"client_id|response_(type|mode)|redirect_uri|state|nonce|code_challenge.*")


class Rule(NamedTuple):
    """Gives *grant* to the tokens whose claims match *when*."""

    when: Claims
    grant: Grant


class Source(NamedTuple):
    """Where a node fetches an issuer's keys."""

    url: str  # Also the claim `iss`.
    keys_url: str | None
    ca_file: Path | None
    token_file: Path | None  # Kubernetes gives its keys only to those who send a token.
    internal_url: str | None  # What the nodes use in place of `url`.
    proxy: str | None


class Login(NamedTuple):
    """The OAuth client with which people log in."""

    client_id: str
    secret_file: Path | None
    parameters: Mapping[str, str]  # Of the authorization request, such as `scope`.
    other_clients: tuple[str, ...]  # Their tokens for the audience `client_id` are accepted too.


class Issuer(NamedTuple):
    """One `[[issuer]]` of the tokens file."""

    name: str
    source: Source
    audience: str | None
    name_claim: str
    rules: tuple[Rule, ...]
    login: Login | None

    def rules_for(self, claims: Claims) -> dict[int, Rule]:
        """The rules that match, by their numbers, which count from 1."""
        usable = verified(claims)
        numbered = enumerate(self.rules, 1)
        return {number: rule for number, rule in numbered if _matches(rule.when, usable)}

    def name_of(self, person: str) -> str:
        """The caller's name for a value of `name_claim`, such as `sso/ann@example.com`.

        Neither a static token nor an issuer has `/` in its name, so no two callers get the same.
        The name is printable ASCII. A long one ends with `*` and a digest.
        """
        return _shorten(f"{self.name}/{quote(person, safe=_UNESCAPED, errors='surrogatepass')}")


def is_named(pattern: str, name: str) -> bool:
    """Whether a pattern that somebody has typed matches a caller's name.

    For an issuer's user, case and the escaping of `Issuer.name_of` are ignored, because whoever
    types the pattern does not know them.
    """
    if "/" not in name:
        return matches((pattern,), name)
    # A long name ends with a digest, so only the pattern that spells all of it can equal it.
    whole = _shorten(quote(pattern, safe=f"{_UNESCAPED}%", errors="surrogatepass"))
    return name == whole or matches((unquote(pattern).casefold(),), unquote(name).casefold())


def verified(claims: Claims) -> Claims:
    """The claims, without `email` if the issuer says that the address is not verified."""
    if claims.get("email_verified") not in (False, "false"):
        return claims
    return {name: value for name, value in claims.items() if name != "email"}


def as_list(value: object) -> list[Any]:
    """In claims and rules, one value stands for a list with that value."""
    return value if isinstance(value, list) else [value]


def read(entries: object, folder: Path) -> tuple[Issuer, ...]:
    """Read the tables `[[issuer]]`. Relative paths begin in *folder*.

    Raises:
        ConfigurationError: one of them is invalid.
    """
    issuers: list[Issuer] = []
    for number, table in tables(entries, "issuer", ISSUERS_MAX):
        with within(f"issuer {number}"):
            new = _read_issuer(table, folder)
            for earlier in issuers:
                _check_distinct(earlier, new)
                _check_shared_audience(earlier, new)
                _check_shared_audience(new, earlier)
            issuers.append(new)
    return tuple(issuers)


def checked_url(field: str, url: object, *, allows_loopback: bool = True) -> str:
    """Return the URL if it uses HTTPS or the loopback address, so nobody can forge responses.

    Raises:
        ConfigurationError: it is no such URL.
    """
    if isinstance(url, str) and url.isascii() and url.isprintable():
        try:
            parts = urlsplit(url)
            host, _ = parts.hostname, parts.port  # An invalid port raises `ValueError`.
            if host and "@" not in parts.netloc and not parts.fragment:
                is_plain = allows_loopback and parts.scheme == "http"
                if parts.scheme == "https" or (is_plain and _is_loopback(host)):
                    return url
        except ValueError:
            pass  # A malformed URL, or plain HTTP to a host name: both are refused below.
    raise ConfigurationError(
        f"{field}: must be a URL that begins with https:// and has no password; http:// is allowed"
        " only for the loopback address"
    )


def _check_distinct(earlier: Issuer, new: Issuer) -> None:
    """Refuse two issuers that accept the same tokens, since a token gets the rules of only one."""
    if new.name == earlier.name:
        raise ConfigurationError(f"an earlier issuer has the same name, {new.name}")
    if new.source.url != earlier.source.url:
        return
    if new.login and earlier.login and new.login.client_id == earlier.login.client_id:
        same = "client_id"
    elif new.audience and (new.audience, new.name_claim) == (earlier.audience, earlier.name_claim):
        same = "audience and name_claim"
    else:
        return
    raise ConfigurationError(
        f"{earlier.name} has the same url and {same}, but a token gets the rules of only one"
        " issuer: put all these rules into one"
    )


def _check_shared_audience(people: Issuer, other: Issuer) -> None:
    """*other* must not let in the applications that *people* refuses because of their `azp`."""
    login = people.login
    if login is None or (other.source.url, other.audience) != (people.source.url, login.client_id):
        return
    for number, rule in enumerate(other.rules, 1):
        if rule.when.keys().isdisjoint(("azp", "client_id", "sub")):
            raise ConfigurationError(
                f"rule {number} of {other.name} would accept the tokens that people get for other"
                f" applications, because its audience {other.audience!r:.64} is the client_id of"
                f" {people.name}: give it an audience of its own, or name the account in the rule,"
                " with the claim azp, client_id or sub"
            )


def _shorten(name: str) -> str:
    if len(name) <= NAME_CHARACTERS_MAX:
        return name
    digest = sha256(name.encode()).hexdigest()[:_DIGEST_CHARACTERS]
    return f"{name[: NAME_CHARACTERS_MAX - _DIGEST_CHARACTERS - 1]}*{digest}"


def _is_loopback(host: str) -> bool:
    return host == "localhost" or ip_address(host).is_loopback


def _read_issuer(table: Mapping[str, Any], folder: Path) -> Issuer:
    check_fields(table, _FIELDS, ("name", "url"))
    name = table["name"]
    if not isinstance(name, str) or not _NAME.fullmatch(name):
        raise ConfigurationError(
            f"name: must be 1 to 32 letters, digits, '.', '_' or '-', not {name!r:.64}"
        )
    source = _read_source(table, folder)
    audience = _text(table, "audience")
    if audience is None and "client_id" not in table:
        raise ConfigurationError("audience is missing; for people who log in, give client_id")
    rules = []
    for number, rule in tables(table.get("rule", []), "issuer.rule", RULES_MAX):
        with within(f"rule {number}"):
            check_fields(rule, ("when", *grants.FIELDS), ("when",))
            _check_claims("when", rule["when"])
            rules.append(Rule(rule["when"], grant_of(name, rule)))
    if isinstance(table.get("name_claim"), list):
        raise ConfigurationError(
            "name_claim: must be one claim; for tokens that lack it, add a second [[issuer]] with"
            " the same url"
        )
    name_claim = _text(table, "name_claim") or "sub"
    return Issuer(name, source, audience, name_claim, tuple(rules), _read_login(table, folder))


def _read_source(table: Mapping[str, Any], folder: Path) -> Source:
    fields = ("url", "keys_url", "internal_url")
    urls = {field: checked_url(field, table[field]) for field in fields if field in table}
    proxy = _text(table, "proxy")
    if proxy is not None:
        if not _PROXY.fullmatch(proxy):  # It is not quoted, because it may have a password.
            raise ConfigurationError(
                "proxy: must be a URL such as http://proxy.example.com:3128; in a password, write"
                " special characters as in a URL, such as %40 for @"
            )
        for field, url in urls.items():
            if urlsplit(url).scheme != "https":
                raise ConfigurationError(f"{field}: with a proxy, it must begin with https://")
    ca_file, token_file = _file(table, "ca_file", folder), _file(table, "token_file", folder)
    return Source(
        urls["url"], urls.get("keys_url"), ca_file, token_file, urls.get("internal_url"), proxy
    )


def _read_login(table: Mapping[str, Any], folder: Path) -> Login | None:
    client_id = _text(table, "client_id")
    if client_id is None:
        for field in _LOGIN_FIELDS:
            if field in table:
                raise ConfigurationError(f"{field} needs client_id")
        return None
    parameters = table.get("login_parameters", {})
    if not isinstance(parameters, dict):
        raise ConfigurationError('login_parameters: must be a table such as { scope = "openid" }')
    with within("login_parameters"):
        for name in parameters:
            _text(parameters, name)  # Only to check the value.
            if _RESERVED.fullmatch(name):
                raise ConfigurationError(f"{name} cannot be changed")
        if "openid" not in parameters.get("scope", _SCOPE).split():
            raise ConfigurationError("scope: must contain openid")
    secret_file = _file(table, "client_secret_file", folder)
    others = as_list(table.get("other_clients", []))
    if not all(isinstance(client, str) and client and "*" not in client for client in others):
        raise ConfigurationError(
            f'other_clients: must list exact client ids, as in ["wiki"], not {others!r:.64}'
        )
    return Login(client_id, secret_file, {"scope": _SCOPE, **parameters}, tuple(others))


def _text(table: Mapping[str, Any], field: str) -> str | None:
    text = table.get(field)
    if text is not None and not (isinstance(text, str) and text):
        raise ConfigurationError(f"{field:.64}: must be a text that is not empty")
    return text


def _file(table: Mapping[str, Any], field: str, folder: Path) -> Path | None:
    text = _text(table, field)
    if text is None:
        return None
    try:
        (folder / text).open("rb").close()
    except (OSError, ValueError) as error:
        reason = getattr(error, "strerror", error)
        raise ConfigurationError(f"{field}: the file cannot be read: {reason}") from None
    return folder / text


def _check_claims(place: str, when: object) -> None:
    if not isinstance(when, dict) or not when:
        raise ConfigurationError(f'{place}: must name a claim, as in {{ groups = "billing" }}')
    for name, expected in when.items():
        values = as_list(expected)
        if isinstance(expected, dict):
            _check_claims(f"{place}.{name:.64}", expected)
        elif not values or not all(isinstance(value, str | int) for value in values):
            raise ConfigurationError(
                f"{place}.{name:.64}: must be a text, a whole number, true, false or a list of them"
            )
        elif any("*" in value for value in values if isinstance(value, str)):
            raise ConfigurationError(f"{place}.{name:.64}: * is no wildcard here: list the values")


def _matches(expected: object, actual: object) -> bool:
    """Whether each claim of a table matches, or two values or lists have a value in common."""
    if isinstance(expected, dict):
        return isinstance(actual, dict) and all(
            _matches(value, actual.get(name)) for name, value in expected.items()
        )
    # The types must be equal too, because in Python `True == 1`.
    return any(
        type(one) is type(other) and one == other
        for one in as_list(expected)
        for other in as_list(actual)
    )
