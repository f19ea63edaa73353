"""`/login`: what the dashboard and `quorate login` need for OpenID Connect's code flow.

The node passes a code on to the provider and keeps nothing. So a browser needs no access to the
provider's token endpoint, and a client secret stays on the nodes.
"""

from __future__ import annotations

from collections.abc import Mapping

from quorate.gateway.access.roles import OPEN
from quorate.gateway.routing.calls import Call
from quorate.gateway.routing.resource import OWN_QUEUES, PATH_NAME, Resource, fields_of
from quorate.gateway.schema.responses import Reply
from quorate.protocol import types
from quorate.protocol.validation import field_types
from quorate.protocol.validation.fields import Field, FieldValues, Shape
from quorate.protocol.wire.retry_safety import RetrySafety

resource = Resource("/login", key=PATH_NAME)

_check_text = field_types.text(characters_max=16_384)
CODE = Field("code", _check_text, "What the provider has sent to `redirect_uri`.", is_required=True)
VERIFIER = Field(
    "code_verifier",
    field_types.text(characters_min=43, characters_max=128),
    "The secret whose digest was the `code_challenge` (RFC 7636).",
    is_required=True,
)
REDIRECT = Field("redirect_uri", _check_text, "As it was sent to the provider.", is_required=True)
NONCE = Field("nonce", _check_text, "As it was sent to the provider.", is_required=True)
REFRESH = Field("refresh_token", _check_text, "From the last response.", is_required=True)
_PROBLEMS = ["not_found", "unauthorized", "forbidden", "overloaded", "issuer_unavailable"]


@resource.get("", roles=OPEN, scope=OWN_QUEUES)
async def list_issuers(call: Call) -> Reply[types.Issuers]:
    """List the issuers with which people can log in."""
    issuers = (provider.issuer for provider in call.service.authenticator.signed.providers)
    return Reply({"issuers": [issuer.name for issuer in issuers if issuer.login is not None]})


@resource.get(
    "/{name}", roles=OPEN, scope=OWN_QUEUES, problems=["invalid", "not_found", "issuer_unavailable"]
)
async def get_issuer(call: Call, name: str) -> Reply[types.Issuer]:
    """Get the address of an issuer's login page."""
    provider, login = call.service.authenticator.signed.login_of(name)
    return Reply(await provider.login_page(login))


@resource.route(
    "POST",
    "/{name}",
    roles=OPEN,
    scope=OWN_QUEUES,
    retry=RetrySafety.NEVER,
    is_audited=False,
    body=fields_of(Shape("LoginCode", CODE, VERIFIER, REDIRECT, NONCE)),
    problems=_PROBLEMS,
)
async def log_in(call: Call, name: str, body: FieldValues) -> Reply[types.LoggedIn]:
    """Exchange the code of a login for a token."""
    form = {field.name: body[field] for field in (CODE, VERIFIER, REDIRECT)}
    return await _fetch_token(call, name, {"grant_type": "authorization_code", **form}, body[NONCE])


@resource.route(
    "POST",
    "/{name}/renew",
    roles=OPEN,
    scope=OWN_QUEUES,
    retry=RetrySafety.NEVER,
    is_audited=False,
    body=fields_of(Shape("LoginRenewal", REFRESH)),
    problems=_PROBLEMS,
)
async def renew_login(call: Call, name: str, body: FieldValues) -> Reply[types.LoggedIn]:
    """Exchange a refresh token for a new token."""
    form = {"grant_type": "refresh_token", REFRESH.name: body[REFRESH]}
    return await _fetch_token(call, name, form, None)


async def _fetch_token(
    call: Call, name: str, form: Mapping[str, str], nonce: str | None
) -> Reply[types.LoggedIn]:
    logged_in = await call.service.authenticator.signed.log_in(name, form, nonce)
    return Reply(logged_in, headers={"Cache-Control": "no-store"})
