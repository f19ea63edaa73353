"""A stand-in for Entra ID.

The cited `.md` files are in MicrosoftDocs/entra-docs, in the folder docs/identity-platform.
"""

import time
from uuid import UUID

from tests.gateway.access.providers.stand_in import EMAIL, Refused, StandIn

ORIGIN = "https://login.microsoftonline.com"
OBJECT_ID = "5d0c6a52-8b1e-4f37-9c44-0e7a1b2c3d4e"
GROUPS_MAX = 200  # id-token-claims-reference.md.


class Entra(StandIn):
    name = "Entra ID"
    hosts = ("login.microsoftonline.com", "graph.microsoft.com", "sts.windows.net")
    issuer = f"{ORIGIN}/TENANT-ID/v2.0"
    # v2-oauth2-auth-code-flow.md. It also has the rules that this class inherits: both ways to send
    # the secret work, a refresh token needs `offline_access`, and a renewal brings a further one.
    # Unconfirmed: a renewed ID token is signed. That page calls it unsigned.
    scopes = ("openid", "profile", "email", "offline_access")
    unknown_scope = "AADSTS70011"
    # Unconfirmed by Microsoft's pages, but many projects quote it.
    wrong_secret = ("invalid_client", "AADSTS7000215: Invalid client secret provided.")
    group_count = 0  # Of the optional claim `groups`. The attribute `groups` has the app roles.

    def descriptions(self):
        """The sample in v2-protocols-oidc.md. Unconfirmed: `issuer` for the tenant's domain."""
        described = {
            "issuer": self.issuer,
            "authorization_endpoint": f"{ORIGIN}/TENANT-ID/oauth2/v2.0/authorize",
            "token_endpoint": f"{ORIGIN}/TENANT-ID/oauth2/v2.0/token",
            "jwks_uri": f"{ORIGIN}/TENANT-ID/discovery/v2.0/keys",
            "userinfo_endpoint": "https://graph.microsoft.com/oidc/userinfo",
            "token_endpoint_auth_methods_supported": ["client_secret_post", "private_key_jwt"],
        }
        return {self.issuer: described, f"{ORIGIN}/example.com/v2.0": described}

    def public_keys(self):
        """They have no `alg` (BookStackApp/BookStack#3206)."""
        more = {"use": "sig", "issuer": self.local(self.issuer)}
        return [each.as_dict(private=False, x5t=each.kid, **more) for each in self.keys]

    def check_client(self, basic, form):
        if "platform *Web*" not in self.setup:  # nextauthjs/next-auth#9414.
            # The further lines are as in v2-oauth2-auth-code-flow.md.
            raise Refused(
                "invalid_request",
                "AADSTS9002327: Tokens issued for the 'Single-Page Application' client-type may"
                f" only be redeemed via cross-origin requests.\r\nTrace ID: {UUID(int=1)}\r\n"
                f"Correlation ID: {UUID(int=2)}",
            )
        super().check_client(basic, form)

    def claims(self, login):
        """id-token-claims-reference.md, which has neither `azp` nor `email_verified`."""
        claims = {"sub": "pairwise-7c1f", "tid": "TENANT-ID", "ver": "2.0", "nbf": int(time.time())}
        if "app roles" in self.setup:
            claims["roles"] = self.groups or None
        if "profile" in login["scope"]:
            claims |= {"oid": OBJECT_ID, "name": "Ann", "preferred_username": EMAIL}
        if "email" in login["scope"]:
            claims["email"] = EMAIL
        if self.group_count <= GROUPS_MAX:
            return claims | {"groups": [str(UUID(int=n)) for n in range(self.group_count)] or None}
        url = self.local(f"https://graph.microsoft.com/v1.0/users/{OBJECT_ID}/getMemberObjects")
        overage = {
            "_claim_names": {"groups": "src1"},
            "_claim_sources": {"src1": {"endpoint": url}},
        }
        return claims | overage

    def program_token(self, client, version="2.0"):
        """access-token-claims-reference.md. Unconfirmed: the host in `iss` of version 1.0."""
        claims = {"sub": "90ab", "oid": "90ab", "roles": self.groups, "ver": version}
        old = {"appid": client, "iss": self.local("https://sts.windows.net/TENANT-ID/")}
        return self.signed(claims | ({"azp": client} if version == "2.0" else old))
