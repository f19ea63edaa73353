"""A site whose provider is Django OAuth Toolkit. This file has only its settings and accounts.

It prints its address, and then serves until it is killed.
"""

# ruff: noqa: S106, T201 - The passwords are only for this test, which reads the output.

from wsgiref.simple_server import make_server

import django
from django.apps import apps
from django.conf import settings
from django.core.management import call_command
from django.core.wsgi import get_wsgi_application
from django.urls import include, path
from joserfc.jwk import RSAKey

server = make_server("127.0.0.1", 0, None)
url = f"http://127.0.0.1:{server.server_port}/o"
PAGES = {"registration/login.html": "{% csrf_token %}{{ form }}"}
settings.configure(
    SECRET_KEY="only for this test",
    ALLOWED_HOSTS=["127.0.0.1"],
    ROOT_URLCONF=__name__,
    DATABASES={"default": {"ENGINE": "django.db.backends.sqlite3", "NAME": ":memory:"}},
    PASSWORD_HASHERS=["django.contrib.auth.hashers.MD5PasswordHasher"],
    INSTALLED_APPS=[
        *(f"django.contrib.{each}" for each in ("auth", "contenttypes", "sessions")),
        "oauth2_provider",
    ],
    MIGRATION_MODULES=dict.fromkeys(["auth", "contenttypes", "sessions", "oauth2_provider"]),
    MIDDLEWARE=[
        "django.contrib.sessions.middleware.SessionMiddleware",
        "django.contrib.auth.middleware.AuthenticationMiddleware",
    ],
    TEMPLATES=[
        {
            "BACKEND": "django.template.backends.django.DjangoTemplates",
            "OPTIONS": {"loaders": [("django.template.loaders.locmem.Loader", PAGES)]},
        }
    ],
    OAUTH2_PROVIDER={
        "OIDC_ENABLED": True,
        "OIDC_ISS_ENDPOINT": url,
        "OIDC_RSA_PRIVATE_KEY": RSAKey.generate_key(2048).as_pem(private=True).decode(),
        "SCOPES": {"openid": "", "profile": "", "email": ""},
        "ID_TOKEN_EXPIRE_SECONDS": 10,
        "PKCE_REQUIRED": True,
        "ROTATE_REFRESH_TOKEN": True,
        "REFRESH_TOKEN_REUSE_PROTECTION": True,
        "COMPLIANT_BCP_RFC9700_PKCE_METHOD": True,
        "COMPLIANT_BCP_RFC9700_AUTHZ_RESPONSE_ISS": True,
    },
)
django.setup()
urlpatterns = [
    path("o/", include("oauth2_provider.urls")),
    path("accounts/", include("django.contrib.auth.urls")),
]
call_command("migrate", run_syncdb=True, verbosity=0)
apps.get_model("auth.User").objects.create_user("ann", password="her password", id=7)
apps.get_model("oauth2_provider.Application").objects.create(
    client_id="quorate",
    client_secret="a secret: 100% + more",
    client_type="confidential",
    authorization_grant_type="authorization-code",
    redirect_uris="http://localhost:8400/",
    algorithm="RS256",
    skip_authorization=True,
)
server.set_app(get_wsgi_application())
print(url, flush=True)
server.serve_forever()
