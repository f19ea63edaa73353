"""A stand-in for Keycloak. The cited `.java` and `.adoc` files are in keycloak/keycloak."""

from tests.gateway.access.providers.stand_in import CLIENT, EMAIL, StandIn, key


class Keycloak(StandIn):
    name = "Keycloak"
    hosts = ("HOST",)
    issuer = "https://HOST/realms/REALM"
    # There is no scope `groups` (arrikto/oidc-authservice#37).
    scopes = ("openid", "profile", "email", "roles", "offline_access")
    unknown_scope = "Invalid scopes"
    # ClientIdAndSecretAuthenticator.java, also for a missing secret.
    wrong_secret = ("unauthorized_client", "Invalid client or Invalid client credentials")
    life_seconds = 300  # Unconfirmed.

    def descriptions(self):
        """OIDCWellKnownProvider.java. ClientIdAndSecretAuthenticator.java does not list `none`."""
        base = f"{self.issuer}/protocol/openid-connect"
        described = {
            "issuer": self.issuer,
            "authorization_endpoint": f"{base}/auth",
            "token_endpoint": f"{base}/token",
            "jwks_uri": f"{base}/certs",
            "token_endpoint_auth_methods_supported": ["client_secret_basic", "client_secret_post"],
            "code_challenge_methods_supported": ["plain", "S256"],
            "authorization_response_iss_parameter_supported": True,
        }
        return {self.issuer: described}

    def public_keys(self):
        """One is for encryption (greenpau/caddy-security#170)."""
        other = key("encryption").as_dict(private=False, use="enc", alg="RSA-OAEP")
        return [other, *super().public_keys()]

    def check_client(self, basic, form):
        """A public client only names itself (ClientIdAndSecretAuthenticator.java)."""
        is_public = "*Client authentication* off" in self.setup
        if not is_public or form.get("client_id", basic and basic[0]) != CLIENT:
            super().check_client(basic, form)

    def gives_refresh_token(self, _login):
        """Unconfirmed: it needs no scope."""
        return True

    def renewed(self, login, form):
        """Unconfirmed: with the realm's option *Revoke Refresh Token*, each is valid once."""
        del self.refresh_tokens[form["refresh_token"]]
        return super().renewed(login, form)

    def claims(self, _login):
        """The ID token has no `realm_access` (9p4/jellyfin-plugin-sso#346).

        Unconfirmed: `profile` and `email` always apply, and a new address is not verified.
        """
        person = {"preferred_username": "ann", "email": EMAIL, "email_verified": False}
        return person | {"sub": "7c1f", "typ": "ID", "azp": CLIENT, "groups": self._groups()}

    def token_for(self, client):
        """The person's access token for another client.

        Its audience has each client of which the person has a role (con-audience.adoc).
        """
        access = {"typ": "Bearer", "aud": [CLIENT, "account"], "azp": client}
        return self.signed(self.claims({}) | access)

    def program_token(self, client):
        """The audience is as in `token_for`. Unconfirmed: the name, and that there is no email."""
        account = {"sub": "90ab", "preferred_username": f"service-account-{client}"}
        access = {"typ": "Bearer", "aud": [CLIENT, "account"], "azp": client}
        return self.signed(account | access | {"groups": self._groups()})

    def _groups(self):
        """GroupMembershipMapper.java: there is no limit, and the full path is the default."""
        if "*Group Membership*" not in self.setup:
            return None
        prefix = "" if "*Full group path* off" in self.setup else "/"
        return [prefix + each for each in self.groups]
