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

from quorate.cluster.errors import ConfigurationError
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
_OF_LOGIN = ("client_secret_file", "login_parameters", "other_clients")
_FIELDS = (
    "name", "url", "audience", "name_claim", "keys_url", "ca_file", "token_file", "client_id",
    "internal_url", "proxy", *_OF_LOGIN, "rule",
)  # fmt: skip
_PROXY = re.compile(r"https?://([^\s/?#@]+@)?([\w.-]+|\[[\da-fA-F:]+\])(:\d{1,5})?/?", re.ASCII)
_SCOPE = "openid profile email"
# The parameters of a login that the code flow sets itself.
_OF_FLOW = re.compile(r"client_id|response_(type|mode)|redirect_uri|state|nonce|code_challenge.*")


class Rule(NamedTuple):
    """A grant for those who have certain claims."""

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
    """The client with which people log in."""

    client_id: str
    secret_file: Path | None
    parameters: Mapping[str, str]  # Of the authorization request, such as `scope`.
    other_clients: tuple[str, ...]  # Their tokens for the audience `client_id` count too.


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
        return {n: rule for n, rule in enumerate(self.rules, 1) if _matches(rule.when, usable)}

    def name_of(self, person: str) -> str:
        """The caller's name for a value of `name_claim`, such as `sso/ann@example.com`.

        Neither a static token nor an issuer has `/` in its name, so no two callers get the same.
        The name is printable ASCII. A long one ends with `*` and a digest.
        """
        return _shortened(f"{self.name}/{quote(person, safe=_UNESCAPED, errors='surrogatepass')}")


def is_named(pattern: str, name: str) -> bool:
    """Whether a pattern that somebody has typed matches a caller's name.

    Nobody knows how a provider capitalizes a person's name, or how `Issuer.name_of` escapes it.
    """
    if "/" not in name:
        return matches((pattern,), name)
    whole = _shortened(quote(pattern, safe=f"{_UNESCAPED}%", errors="surrogatepass"))
    return name == whole or matches((unquote(pattern).casefold(),), unquote(name).casefold())


def verified(claims: Claims) -> Claims:
    """The claims without an email address that anybody may have typed."""
    if claims.get("email_verified") not in (False, "false"):
        return claims
    return {name: value for name, value in claims.items() if name != "email"}


def as_list(value: object) -> list[Any]:
    """In claims and rules, one value stands for a list with that value."""
    return value if isinstance(value, list) else [value]


def read(listed: object, folder: Path) -> tuple[Issuer, ...]:
    """Read the tables `[[issuer]]`. Relative paths begin in *folder*.

    Raises:
        ConfigurationError: one of them is invalid.
    """
    issuers: list[Issuer] = []
    for place, given in tables(listed, "issuer", ISSUERS_MAX):
        with within(f"issuer {place}"):
            new = _issuer(given, folder)
            for earlier in issuers:
                _check_distinct(earlier, new)
                _check_shared_audience(earlier, new)
                _check_shared_audience(new, earlier)
            issuers.append(new)
    return tuple(issuers)


def checked_url(field: str, given: object, *, allows_loopback: bool = True) -> str:
    """Return a URL whose answers nobody on the network can change.

    Raises:
        ConfigurationError: it is no such URL.
    """
    if isinstance(given, str) and given.isascii() and given.isprintable():
        try:
            parts = urlsplit(given)
            host, _ = parts.hostname, parts.port
            if host and "@" not in parts.netloc and not parts.fragment:
                is_plain = allows_loopback and parts.scheme == "http"
                if parts.scheme == "https" or (is_plain and _is_loopback(host)):
                    return given
        except ValueError:
            pass
    raise ConfigurationError(
        f"{field}: must be a URL that begins with https:// and has no password; http:// is allowed"
        " only for the loopback address"
    )


def _check_distinct(earlier: Issuer, new: Issuer) -> None:
    """A token gets the rules of only one entry, so two must not be for the same tokens."""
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


def _shortened(name: str) -> str:
    if len(name) <= NAME_CHARACTERS_MAX:
        return name
    digest = sha256(name.encode()).hexdigest()[:_DIGEST_CHARACTERS]
    return f"{name[: NAME_CHARACTERS_MAX - _DIGEST_CHARACTERS - 1]}*{digest}"


def _is_loopback(host: str) -> bool:
    return host == "localhost" or ip_address(host).is_loopback


def _issuer(given: Mapping[str, Any], folder: Path) -> Issuer:
    check_fields(given, _FIELDS, ("name", "url"))
    name = given["name"]
    if not isinstance(name, str) or not _NAME.fullmatch(name):
        raise ConfigurationError(
            f"name: must be 1 to 32 letters, digits, '.', '_' or '-', not {name!r:.64}"
        )
    source, audience = _source(given, folder), _text(given, "audience")
    if audience is None and "client_id" not in given:
        raise ConfigurationError("audience is missing; for people who log in, give client_id")
    rules = []
    for place, each in tables(given.get("rule", []), "issuer.rule", RULES_MAX):
        with within(f"rule {place}"):
            check_fields(each, ("when", *grants.FIELDS), ("when",))
            _check_claims("when", each["when"])
            rules.append(Rule(each["when"], grant_of(name, each)))
    if isinstance(given.get("name_claim"), list):
        raise ConfigurationError(
            "name_claim: must be one claim; for tokens that lack it, add a second [[issuer]] with"
            " the same url"
        )
    name_claim = _text(given, "name_claim") or "sub"
    return Issuer(name, source, audience, name_claim, tuple(rules), _login(given, folder))


def _source(given: Mapping[str, Any], folder: Path) -> Source:
    fields = ("url", "keys_url", "internal_url")
    urls = {field: checked_url(field, given[field]) for field in fields if field in given}
    proxy = _text(given, "proxy")
    if proxy is not None:
        if not _PROXY.fullmatch(proxy):  # It is not quoted, because it may have a password.
            raise ConfigurationError(
                "proxy: must be a URL such as http://proxy.example.com:3128; in a password, write"
                " special characters as in a URL, such as %40 for @"
            )
        for field, url in urls.items():
            if urlsplit(url).scheme != "https":
                raise ConfigurationError(f"{field}: with a proxy, it must begin with https://")
    ca_file, token_file = _file(given, "ca_file", folder), _file(given, "token_file", folder)
    return Source(
        urls["url"], urls.get("keys_url"), ca_file, token_file, urls.get("internal_url"), proxy
    )


def _login(given: Mapping[str, Any], folder: Path) -> Login | None:
    client_id = _text(given, "client_id")
    if client_id is None:
        if field := next((each for each in _OF_LOGIN if each in given), None):
            raise ConfigurationError(f"{field} needs client_id")
        return None
    parameters = given.get("login_parameters", {})
    if not isinstance(parameters, dict):
        raise ConfigurationError('login_parameters: must be a table such as { scope = "openid" }')
    with within("login_parameters"):
        for name in parameters:
            _text(parameters, name)
            if _OF_FLOW.fullmatch(name):
                raise ConfigurationError(f"{name} cannot be changed")
        if "openid" not in parameters.get("scope", _SCOPE).split():
            raise ConfigurationError("scope: must contain openid")
    secret_file = _file(given, "client_secret_file", folder)
    others = as_list(given.get("other_clients", []))
    if not all(isinstance(each, str) and each and "*" not in each for each in others):
        raise ConfigurationError(
            f'other_clients: must list exact client ids, as in ["wiki"], not {others!r:.64}'
        )
    return Login(client_id, secret_file, {"scope": _SCOPE, **parameters}, tuple(others))


def _text(given: Mapping[str, Any], field: str) -> str | None:
    text = given.get(field)
    if text is not None and not (isinstance(text, str) and text):
        raise ConfigurationError(f"{field:.64}: must be a text that is not empty")
    return text


def _file(given: Mapping[str, Any], field: str, folder: Path) -> Path | None:
    text = _text(given, field)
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
    for name, wanted in when.items():
        values = as_list(wanted)
        if isinstance(wanted, dict):
            _check_claims(f"{place}.{name:.64}", wanted)
        elif not values or not all(isinstance(each, str | int) for each in values):
            raise ConfigurationError(
                f"{place}.{name:.64}: must be a text, a whole number, true, false or a list of them"
            )
        elif any("*" in each for each in values if isinstance(each, str)):
            raise ConfigurationError(f"{place}.{name:.64}: * is no wildcard here: list the values")


def _matches(wanted: object, found: object) -> bool:
    """Whether each claim of a table matches, or two values or lists have a value in common."""
    if isinstance(wanted, dict):
        return isinstance(found, dict) and all(
            _matches(each, found.get(name)) for name, each in wanted.items()
        )
    return any(
        type(one) is type(other) and one == other
        for one in as_list(wanted)
        for other in as_list(found)
    )
