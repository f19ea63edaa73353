"""Turns the claims of a signed token into a caller, or explains why they are refused.

The signature has been checked. A refusal may quote claims, because their owner can read them
anyway. It never quotes the values of rules, which may name other people.
"""

from __future__ import annotations

import json
from collections.abc import Iterator, Sequence
from typing import Any
from urllib.parse import quote

from quorate.gateway.access.callers import REALM, Caller, caller_with
from quorate.gateway.access.issuers import Claims, Issuer, as_list, verified
from quorate.gateway.schema.problems import Problem
from quorate.protocol.wire import timestamps
from quorate.protocol.wire.ids import wall_ms

SKEW_SECONDS = 60  # How far the issuer's clock may be ahead.
_YEAR_9999_SECONDS = 253_370_764_800
_VALUE_CHARACTERS_MAX = 300
_CAUSE_CHARACTERS_MAX = 2_000  # In a header. nginx takes 4 KiB for all headers of a response.
_MISSING = object()
# The scope for which providers usually send a claim.
_SCOPES = {
    "groups": "groups", "roles": "roles", "email": "email", "name": "profile",
    "preferred_username": "profile",
}  # fmt: skip


class TokenRefused(Problem):
    """A 401, or a 403 if the token is valid and gives the caller *name* no role.

    *reason* completes the sentence "the token ...", and *cause* has the details. Both are also in
    a header, because a client whose WebSocket is refused sees no body.
    """

    def __init__(
        self, reason: str, cause: str = "", claims: Claims | None = None, *, name: str = ""
    ) -> None:
        text = f"no rule of the tokens file gives {name} a role" if name else f"the token {reason}"
        challenge = "Bearer" if name else f'{REALM}, error="invalid_token",'
        challenge += f' error_description="{reason}"'
        if cause:
            text += f": {cause}"
            challenge += f', error_cause="{quote(cause, safe=" ,:;/")[:_CAUSE_CHARACTERS_MAX]}"'
        super().__init__(
            "forbidden" if name else "unauthorized",
            text,
            headers={"WWW-Authenticate": challenge},
            extra_fields={} if claims is None else {"claims": serialize_claims(claims)},
        )
        self._reason, self._cause, self._claims, self._name = reason, cause, claims, name

    @classmethod
    def merge(cls, refusals: Sequence[TokenRefused]) -> TokenRefused:
        """Merge the refusals of several `[[issuer]]` entries. A 403 takes precedence over a 401."""
        first = max(refusals, key=lambda refusal: bool(refusal._name))
        causes = ". Also, ".join(dict.fromkeys(refusal._cause for refusal in (first, *refusals)))
        return cls(first._reason, causes, first._claims, name=first._name)


def caller_from(issuer: Issuer, claims: Claims) -> Caller:
    """The caller with these claims, even if they have expired.

    Raises:
        TokenRefused: they are not valid for this issuer, or no rule matches.
    """
    _check_audience(issuer, claims)
    expires_ms = _expiry_ms(claims)
    person = verified(claims).get(issuer.name_claim)
    if not isinstance(person, str) or not person:
        path = (issuer.name_claim,)
        cause = (
            f"name_claim of the issuer {issuer.name} must name a claim with a text, but"
            f" {_describe_claims(claims, path)}{_scope_advice(issuer, claims, path)}"
        )
        raise TokenRefused("lacks the claim with the name", cause, claims)
    name = issuer.name_of(person)
    grants = tuple(dict.fromkeys(rule.grant for rule in issuer.rules_for(claims).values()))
    if not grants:
        cause = _why_no_rule(issuer, claims)
        raise TokenRefused("matches no rule for a role", cause, claims, name=name)
    return caller_with(name, grants)._replace(
        expires_ms=expires_ms, plain_name=f"{issuer.name}/{person}", claims=json.dumps(claims)
    )


def serialize_claims(claims: Claims) -> dict[str, str]:
    """Each claim as JSON in printable characters, which any response and terminal can carry."""
    # `[1:-1]` drops the quotes around the escaped name.
    return {_json(name)[1:-1]: _json(value) for name, value in claims.items()}


def format_claim(value: object) -> str:
    """The beginning of a claim's value, for a message."""
    text = _json(value)
    return text if len(text) <= _VALUE_CHARACTERS_MAX else f"{text[:_VALUE_CHARACTERS_MAX]} ..."


def _json(value: object) -> str:
    text = json.dumps(value, ensure_ascii=False)
    return text if text.isprintable() else json.dumps(value)


def _check_audience(issuer: Issuer, claims: Claims) -> None:
    """Refuse a token that is meant for another application (OpenID Connect Core 1.0, §3.1.3.7).

    Keycloak lists in `aud` every client for which a person has a role. So the `client_id` is also
    in the tokens that other applications get, and only `azp` tells them apart.
    """
    audiences = as_list(claims.get("aud"))
    login = issuer.login
    if issuer.audience is not None and issuer.audience in audiences:
        return
    if login is None or login.client_id not in audiences:
        fields = {"audience": issuer.audience, "client_id": login and login.client_id}
        expected = " and ".join(
            f"{name} = {format_claim(value)}" for name, value in fields.items() if value
        )
        cause = f"{_describe_claims(claims, ('aud',))}, but the issuer {issuer.name} has {expected}"
        raise TokenRefused("is meant for another audience", cause, claims)
    if claims.get("azp") not in (None, login.client_id, *login.other_clients):
        cause = (
            f"{_describe_claims(claims, ('azp',))}; if that application may use Quorate, list it in"
            f" other_clients of the issuer {issuer.name}; for a service account with other claims"
            " than people have, add a second [[issuer]] with the same url, an audience of its"
            " own, and rules that name the account"
        )
        raise TokenRefused("was issued to another client", cause, claims)


def _expiry_ms(claims: Claims) -> int:
    expires, begins = claims.get("exp"), claims.get("nbf", 0)
    now_ms = wall_ms()
    if not _is_time(expires):
        raise TokenRefused("has no valid time of expiry", _describe_claims(claims, ("exp",)))
    if not _is_time(begins):
        raise TokenRefused("is not valid yet", _describe_claims(claims, ("nbf",)))
    if begins - SKEW_SECONDS > now_ms / 1000:
        start, now = timestamps.format_ms(int(begins) * 1000), timestamps.format_ms(now_ms)
        raise TokenRefused("is not valid yet", f"it begins at {start}; the node's clock says {now}")
    return int(claims["exp"]) * 1000


def _is_time(value: Any) -> bool:
    # `isinstance` would accept JSON's true and false.
    return type(value) in (int, float) and 0 <= value < _YEAR_9999_SECONDS


def _why_no_rule(issuer: Issuer, claims: Claims) -> str:
    paths = dict.fromkeys(path for rule in issuer.rules for path in _paths(rule.when))
    if not paths:
        return f"the issuer {issuer.name} has no [[issuer.rule]]"
    description = _describe_claims(claims, *paths) + _scope_advice(issuer, claims, *paths)
    return f"the rules of {issuer.name} need exactly equal values, and {description}"


def _scope_advice(issuer: Issuer, claims: Claims, *paths: tuple[str, ...]) -> str:
    """Suggest the scopes that may supply the missing claims, for a message.

    Vault and Dex send `groups` only for a scope of that name. Others refuse unknown scopes.
    """
    login = issuer.login
    if login is None or login.client_id not in as_list(claims.get("aud")):
        return ""
    requested = login.parameters["scope"].split()
    missing = (path[0] for path in paths if _describe_claim(claims, path[0], path[:1]) is None)
    suggested = [_SCOPES[name] for name in missing if name in _SCOPES]
    scopes = list(dict.fromkeys(requested + suggested))
    if len(scopes) == len(set(requested)):
        return ""
    return (
        f"; the provider may need a further scope, so try this in the issuer {issuer.name}:"
        f" login_parameters = {{ scope = {format_claim(' '.join(scopes))} }}"
    )


def _paths(when: Claims) -> Iterator[tuple[str, ...]]:
    """The path of each claim that a rule tests. A nested claim has a path of several names."""
    for name, expected in when.items():
        if isinstance(expected, dict):
            yield from ((name, *rest) for rest in _paths(expected))
        else:
            yield (name,)


def _describe_claims(claims: Claims, *paths: tuple[str, ...]) -> str:
    """Describe the claims at these paths, for a message."""
    names = (".".join(format_claim(key) if "." in key else key for key in path) for path in paths)
    paths_by_name = zip(names, paths, strict=True)
    texts = {name: _describe_claim(claims, name, path) for name, path in paths_by_name}
    parts = list(filter(None, texts.values()))
    if missing := " or ".join(name for name, text in texts.items() if text is None):
        parts.append(f"the token has no claim {missing} (it has {format_claim(sorted(claims))})")
    return "; ".join(parts)


def _describe_claim(claims: Claims, name: str, path: tuple[str, ...]) -> str | None:
    """Describe the claim at *path*; None if it is missing for no known reason."""
    value: Any = verified(claims)
    for part in path:
        value = value.get(part, _MISSING) if isinstance(value, dict) else _MISSING
    if value in (None, "", []):
        return f"the claim {name} is empty"
    if value is not _MISSING:
        return f"the claim {name} is {format_claim(value)}"
    if name == "email" and claims.get("email"):
        return "the claim email is ignored, because email_verified is false"
    omitted = claims.get("_claim_names")
    if isinstance(omitted, dict) and name in omitted:
        return (
            f"the provider has left out the claim {name}, as Entra ID does above 200 groups:"
            " use app roles, or let it send only the application's groups"
        )
    return None
