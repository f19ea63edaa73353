"""Checks the tokens that OpenID Connect issuers have signed, and remembers the valid ones.

Each node checks tokens by itself, and the cluster stores nothing about them. A refusal may quote
claims, but never the token itself.
"""

from __future__ import annotations

import asyncio
import json
import logging
from collections.abc import Callable, Mapping, Sequence
from importlib.util import find_spec
from typing import TYPE_CHECKING

from quorate.base.errors import ConfigurationError, how_to_install
from quorate.gateway.access.callers import Caller
from quorate.gateway.access.claims import TokenRefused, caller_from, format_claim, serialize_claims
from quorate.gateway.access.issuers import Issuer, Login
from quorate.gateway.access.providers import Object, Provider, refused_login
from quorate.gateway.schema.problems import Problem
from quorate.protocol.wire import timestamps
from quorate.protocol.wire.headers import TOKEN_BYTES_MAX
from quorate.protocol.wire.ids import wall_ms

if TYPE_CHECKING:
    from quorate.protocol import types

ACCEPTED_MAX = 10_000  # The size of the cache. An evicted token is checked again.
# Only those with public keys. With a shared secret, whoever can check a token can also make one.
ALGORITHMS = (
    "RS256", "RS384", "RS512", "PS256", "PS384", "PS512", "ES256", "ES384", "ES512", "EdDSA",
)  # fmt: skip

_log = logging.getLogger(__name__)


class KeyUnknown(Problem):
    """No known key verifies a token. The client gets this error if fetching keys does not help."""

    def __init__(self, provider: Provider, problem: Problem) -> None:
        super().__init__(problem.code, problem.detail, headers=problem.headers)
        self.url = provider.issuer.source.url


class SignedTokens:
    """The issuers of a node, and the tokens that it has accepted from them."""

    def __init__(self, on_change: Callable[[], None]) -> None:
        """*on_change* is called when an accepted token may have become invalid."""
        self.accepted: dict[str, Caller] = {}  # Some may have expired.
        self._on_change = on_change
        self._providers: dict[str, Provider] = {}  # By name, in the order of the file.
        self._expiries_ms: set[int] = set()  # Also of tokens that were evicted from `accepted`.

    @property
    def providers(self) -> list[Provider]:
        """One for each issuer."""
        return list(self._providers.values())

    def use(self, issuers: Sequence[Issuer]) -> None:
        """Replace the issuers. Keys stay known if their source stays, since it may be down."""
        old_by_name = {provider.issuer.name: provider for provider in self.providers}
        old_keys = {provider.issuer.source: provider.keys for provider in self.providers}
        self._providers = {}
        for issuer in issuers:
            name = issuer.name
            if name in old_by_name and old_by_name[name].issuer.source == issuer.source:
                provider = old_by_name.pop(name)
            else:
                provider = Provider(issuer, self._check_all_again)
                provider.keys = old_keys.get(issuer.source, [])
            provider.issuer = issuer
            self._providers[name] = provider
        for removed in old_by_name.values():
            if removed.fetching is not None:
                removed.fetching.cancel()
        self.accepted.clear()

    def expire(self) -> None:
        """Forget the tokens that have expired, and call `on_change` if there are any."""
        now_ms = wall_ms()
        if past := {expiry_ms for expiry_ms in self._expiries_ms if expiry_ms <= now_ms}:
            self._expiries_ms -= past
            for token, caller in list(self.accepted.items()):
                if caller.expires_ms in past:
                    del self.accepted[token]
            self._on_change()

    async def close(self) -> None:
        """End the fetches in progress."""
        fetches = (provider.fetching for provider in self.providers)
        fetching = [task for task in fetches if task is not None]
        for task in fetching:
            task.cancel()
        await asyncio.gather(*fetching, return_exceptions=True)

    def check(self, token: str, *, may_have_expired: bool = False) -> Caller | None:
        """The caller with this token; None if it is no signed token, or there are no issuers.

        A valid token is added to `accepted`. *may_have_expired* also allows an expired one, for a
        download that began while it was valid.

        Raises:
            Problem: 401 if it is not valid, 403 if no rule matches, or `KeyUnknown`.
        """
        parts = _decode_unverified(token) if self._providers else None
        if parts is None:
            return None
        header, claims = parts
        url = claims.get("iss")
        providers = self._providers_at(url)
        if not providers:
            raise TokenRefused(
                "is from an issuer that the tokens file does not name",
                f"its claim iss is {format_claim(url)}, and the issuer's url must be exactly that",
            )
        caller = _first_caller(providers, token, header, claims)
        now_ms = wall_ms()
        if caller.expires_ms <= now_ms:
            if may_have_expired:
                return caller
            raise TokenRefused(
                f"expired at {timestamps.format_ms(caller.expires_ms)}",
                f"the node's clock says {timestamps.format_ms(now_ms)}",
            )
        if len(self.accepted) >= ACCEPTED_MAX:
            del self.accepted[next(iter(self.accepted))]
        self.accepted[token] = caller
        self._expiries_ms.add(caller.expires_ms)
        return caller

    async def refetch_keys(self, unknown: KeyUnknown) -> None:
        """Fetch the keys of the issuers that may have the *unknown* key."""
        providers = self._providers_at(unknown.url)
        await asyncio.gather(*(provider.refetch_keys() for provider in providers))

    def describe(self, caller: Caller) -> types.SignedToken | None:
        """The claims of the caller's token and the rules that they match, if it is a signed one."""
        provider = self._providers.get(caller.name.partition("/")[0])
        if provider is None or not caller.claims:
            return None
        issuer, claims = provider.issuer, json.loads(caller.claims)
        rules = list(issuer.rules_for(claims))
        return {"issuer": issuer.name, "rules": rules, "claims": serialize_claims(claims)}

    def login_of(self, name: str) -> tuple[Provider, Login]:
        """The issuer with this name, if people can log in with it.

        Raises:
            Problem: 404.
        """
        provider = self._providers.get(name)
        if provider is not None and provider.issuer.login is not None:
            return provider, provider.issuer.login
        raise Problem("not_found", "the tokens file has no such issuer with a client_id")

    async def log_in(self, name: str, form: Mapping[str, str], nonce: str | None) -> types.LoggedIn:
        """Get an ID token from the issuer *name*, and check it.

        Raises:
            Problem: as `login_of`, `Provider.redeem` and `check`.
        """
        provider, login = self.login_of(name)
        response = await provider.redeem(login, form)
        if "id_token" not in response and "refresh_token" in form:
            # Okta's guide asks for the scope here. It is sent only on demand, because a provider
            # refuses a scope that it has not granted (RFC 6749, §6).
            newest = str(response.get("refresh_token") or form["refresh_token"])
            retry_form = {**form, "refresh_token": newest, "scope": login.parameters["scope"]}
            response |= await provider.redeem(login, retry_form)
        token = str(response.get("id_token"))
        refresh_token = response.get("refresh_token")
        try:
            caller = await self._check_id_token(provider.issuer, token, nonce)
        except Problem as problem:
            _log.warning(
                "a login or renewal with the issuer %s has failed: %s", name, problem.detail
            )
            raise
        return {
            "name": caller.name,
            "token": token,
            "expires_in": max(0, caller.expires_ms - wall_ms()) / 1000,
            "refresh_token": refresh_token if isinstance(refresh_token, str) else None,
        }

    async def _check_id_token(self, issuer: Issuer, token: str, nonce: str | None) -> Caller:
        parts = _decode_unverified(token)
        if parts is None:
            raise refused_login(f"the issuer {issuer.name} has sent no signed ID token")
        _, claims = parts
        url = claims.get("iss")
        if url != issuer.source.url:
            raise refused_login(
                f"the ID token is from another issuer: its claim iss is {format_claim(url)},"
                f" but the url of {issuer.name} is {format_claim(issuer.source.url)}"
            )
        if nonce is not None and claims.get("nonce") != nonce:
            raise refused_login("the ID token has another nonce, so it is for another login")
        if len(token) > TOKEN_BYTES_MAX:
            largest = max(claims, key=lambda name: len(json.dumps(claims[name])))
            raise refused_login(
                f"the ID token has {len(token):,} bytes, and the limit is {TOKEN_BYTES_MAX:,}:"
                f" let the provider send less in the claim {format_claim(largest)}"
            )
        try:
            caller = self.check(token)
        except KeyUnknown as unknown:
            await self.refetch_keys(unknown)
            caller = self.check(token)
        if caller is None:
            raise refused_login(f"the issuer {issuer.name} was just removed")
        if not caller.name.startswith(issuer.name_of("")):
            caller_from(issuer, claims)  # Raises the reason, if this issuer refuses the token.
            raise refused_login(
                f"an earlier issuer than {issuer.name} takes the token, as {caller.name}: give it"
                " another audience, or move it down"
            )
        return caller

    def _providers_at(self, url: object) -> list[Provider]:
        return [provider for provider in self.providers if provider.issuer.source.url == url]

    def _check_all_again(self) -> None:
        self.accepted.clear()
        self._on_change()


def check_installed() -> None:
    """Raise a `ConfigurationError` if the libraries for signed tokens are missing."""
    if find_spec("jwt") is None or find_spec("cryptography") is None:
        raise ConfigurationError(f"[[issuer]] needs PyJWT: {how_to_install('oidc')}")


def _decode_unverified(token: str) -> tuple[Object, Object] | None:
    """The header and the claims, without verifying the signature; None if it is no JWT."""
    import jwt  # noqa: PLC0415 - It is in an extra.

    try:
        decoded = jwt.decode_complete(token, options={"verify_signature": False})
    except (jwt.PyJWTError, ValueError, RecursionError):
        return None
    return decoded["header"], decoded["payload"]


def _check_signature(token: str, header: Object, provider: Provider) -> None:
    import jwt  # noqa: PLC0415 - It is in an extra.

    algorithm, key_id = header.get("alg"), header.get("kid")
    if algorithm not in ALGORITHMS:
        is_unsigned = str(algorithm).lower() == "none"
        raise TokenRefused(
            "is not signed" if is_unsigned else "is not signed with a public key",
            f"its alg is {format_claim(algorithm)}; let the provider use one such as RS256",
        )
    # A token that names no key may be signed with any of them.
    keys = [key for key in provider.keys if key_id in (None, key.get("kid"))]
    reason = "is signed with an algorithm that does not fit its key"
    for key in keys:
        if key.get("alg", algorithm) != algorithm:
            continue
        try:
            jwt.PyJWS().decode(token, jwt.PyJWK(key, algorithm), [algorithm])
        except jwt.InvalidSignatureError:
            reason = "has a wrong signature"
        except (jwt.PyJWTError, ValueError, TypeError, KeyError):
            continue
        else:
            return
    # Even a wrong signature is `KeyUnknown`, so that the keys are fetched again: some providers
    # give their keys no ids, or give a new key the id of the old one.
    if not provider.is_reachable and (not keys or key_id is None):
        raise KeyUnknown(provider, provider.unavailable("the token's key is not known"))
    if keys:
        raise KeyUnknown(provider, TokenRefused(reason))
    reason = f"is not signed with a key of the issuer {provider.issuer.name}"
    place = "keys_url" if provider.issuer.source.keys_url else "the provider's jwks_uri"
    raise KeyUnknown(provider, TokenRefused(reason, f"{place} has no key {format_claim(key_id)}"))


def _first_caller(
    providers: Sequence[Provider], token: str, header: Object, claims: Object
) -> Caller:
    """The caller for the first issuer that accepts the token. A refusal has all their reasons."""
    refusals = []
    for provider in providers:
        _check_signature(token, header, provider)
        try:
            return caller_from(provider.issuer, claims)
        except TokenRefused as refusal:
            refusals.append(refusal)
    raise TokenRefused.merge(refusals)
