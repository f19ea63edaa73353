"""A stand-in for Google.

"The reference" is developers.google.com/identity/openid-connect/reference.
"""

from tests.gateway.access.providers.stand_in import CLIENT, EMAIL, StandIn


class Google(StandIn):
    name = "Google"
    hosts = ("accounts.google.com", "oauth2.googleapis.com", "www.googleapis.com")
    # Only legacy endpoints leave out the scheme (the reference; micahhausler/k8s-oidc-helper#27).
    issuer = "https://accounts.google.com"
    scopes = ("openid", "email", "profile")  # Not `offline_access` (int128/kubelogin#405).
    unknown_scope = "Some requested scopes were invalid."
    wrong_secret = ("invalid_client", "Unauthorized")  # Unconfirmed.
    domain = "example.com"  # None for a private account, which may have a company's address.

    def descriptions(self):
        """The fields are from the reference, and their values from public copies of the document.

        Unconfirmed: that the last one is true.
        """
        described = {
            "issuer": self.issuer,
            "authorization_endpoint": f"{self.issuer}/o/oauth2/v2/auth",
            "token_endpoint": "https://oauth2.googleapis.com/token",
            "jwks_uri": "https://www.googleapis.com/oauth2/v3/certs",
            "token_endpoint_auth_methods_supported": ["client_secret_post", "client_secret_basic"],
            "authorization_response_iss_parameter_supported": True,
        }
        return {self.issuer: described}

    def gives_refresh_token(self, login):
        """better-auth/better-auth#3926."""
        return (login.get("access_type"), login.get("prompt")) == ("offline", "consent")

    def renewed(self, login, _form):
        """An ID token comes (nextauthjs/next-auth#393), but with fewer claims.

        See googleapis/google-api-dotnet-client#1141. Unconfirmed: that it lacks those of `profile`,
        and that no new refresh token comes.
        """
        return self.id_token(login | {"scope": set(login["scope"]) - {"profile"}})

    def claims(self, login):
        """cloudendpoints/endpoints-java#17, and `TokenPayload` of Google's library for Node.js."""
        claims = {"sub": "1072", "azp": CLIENT, "hd": self.domain}
        if "email" in login["scope"]:
            claims |= {"email": EMAIL, "email_verified": True}
        return claims | {"name": "Ann" if "profile" in login["scope"] else None}

    def program_token(self, client):
        """Unconfirmed: any service account may choose any audience, and has no `hd`."""
        email = f"{client}@project.iam.gserviceaccount.com"
        return self.signed({"sub": client, "azp": client, "email": email, "email_verified": True})
