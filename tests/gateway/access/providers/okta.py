"""A stand-in for Okta, with the org's authorization server and the custom one named `default`.

The cited `reference/` and `guides/` are pages of okta/okta-developer-docs.
"""

from tests.gateway.access.providers.stand_in import EMAIL, Refused, StandIn

ORG = "https://COMPANY.okta.com"
GROUPS_MAX = 100  # reference/api/oidc. Unconfirmed: which request fails, and with which words.


class Okta(StandIn):
    name = "Okta"
    hosts = ("COMPANY.okta.com",)
    issuer = f"{ORG}/oauth2/default"
    # reference/api/oidc, "Subtle Behavior": a custom server has these, and needs a policy.
    scopes = ("openid", "profile", "email", "address", "phone", "offline_access")
    # The article of this name on support.okta.com.
    unknown_scope = "One or more scopes are not configured for the authorization server resource."
    wrong_secret = ("invalid_client", "Client authentication failed.")  # authlib/authlib#76.

    def descriptions(self):
        return {
            self.issuer: _described(self.issuer, f"{self.issuer}/v1", self.scopes),
            ORG: _described(ORG, f"{ORG}/oauth2/v1", [*self.scopes, "groups"]),
        }

    def check_client(self, basic, form):
        if basic and form.keys() & {"client_id", "client_secret"}:  # ueberauth/oauth2#175.
            raise Refused("invalid_request", "Cannot supply multiple client credentials.")
        # reference/api/oidc: a client must use its registered method, which is Basic by default.
        super().check_client(basic, {})

    def gives_refresh_token(self, login):
        """guides/refresh-tokens."""
        return "*Refresh Token*" in self.setup and "offline_access" in login["scope"]

    def renewed(self, login, form):
        """guides/refresh-tokens, with rotation and without a grace period.

        It tells clients to send `openid` for a new ID token. Unconfirmed: that none comes if a
        renewal has no `scope` at all.
        """
        del self.refresh_tokens[form["refresh_token"]]
        more = self.refresh_token(login) if self.gives_refresh_token(login) else {}
        return more | (self.id_token(login) if "scope" in form else {})

    def claims(self, login):
        """The code flow gives a thin ID token, without `email_verified` (reference/api/oidc).

        That of the org's server has no groups (guides/customize-tokens-groups-claim, and
        okta/okta-developer-docs#1778). That of a custom server has the claims set to *Always*.
        """
        claims = {"sub": "00u7c1f", "ver": 1, "amr": ["pwd"]}
        if "email" in login["scope"]:
            claims["email"] = EMAIL
        if "profile" in login["scope"]:
            claims |= {"name": "Ann", "preferred_username": EMAIL}
        if login["iss"] == self.local(ORG):
            return claims
        if "access policy" not in self.setup:
            raise Refused("access_denied", "No policy allows this client.")
        if len(self.groups) > GROUPS_MAX:
            raise Refused("server_error", "The filter matches too many groups.")
        return claims | {"groups": self.groups if "*Always*" in self.setup else None}

    def program_token(self, client):
        """reference/api/oidc: it has `cid`, not `azp`. Unconfirmed: the values of the others."""
        return self.signed({"aud": "api://default", "cid": client, "sub": client})


def _described(issuer, base, scopes):
    """The sample in reference/api/oidc."""
    methods = ["client_secret_basic", "client_secret_post", "client_secret_jwt", "none"]
    return {
        "issuer": issuer,
        "authorization_endpoint": f"{base}/authorize",
        "token_endpoint": f"{base}/token",
        "jwks_uri": f"{base}/keys",
        "scopes_supported": scopes,
        "token_endpoint_auth_methods_supported": methods,
    }
