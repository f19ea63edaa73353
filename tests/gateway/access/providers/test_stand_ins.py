"""The manual's settings for each provider work, and the usual mistakes name their cause."""

from uuid import UUID

import pytest

from quorate.gateway.access import providers
from tests.gateway.access.providers.entra import OBJECT_ID, Entra
from tests.gateway.access.providers.google import Google
from tests.gateway.access.providers.keycloak import Keycloak
from tests.gateway.access.providers.manual import ROWS
from tests.gateway.access.providers.okta import Okta
from tests.gateway.access.providers.stand_in import EMAIL, SECRET, key
from tests.gateway.access.providers.terminal import log_in

pytestmark = pytest.mark.slow

NAMES = {Keycloak: "ann", Entra: OBJECT_ID, Okta: EMAIL, Google: EMAIL}
BY_GROUP_ID = {'roles = "billing"': f'groups = "{UUID(int=199)}"'}
each_provider = pytest.mark.parametrize("kind", NAMES)


def accepted(response):
    assert response.status_code == 200, response.text
    return response.json()


def refusal(response):
    assert response.status_code in (401, 403), response.text
    return response.json()["detail"]


def test_each_provider_of_the_manual_has_a_stand_in():
    assert ROWS.keys() == {kind.name for kind in NAMES}


@each_provider
def test_a_person_logs_in_and_gets_the_role_of_the_rule(set_up, kind):
    company = set_up(kind)

    access = accepted(company.access(accepted(company.log_in())["token"]))

    assert (access["name"], access["roles"]) == (f"sso/{NAMES[kind]}", ["read"])


@each_provider
def test_a_login_is_renewed_until_the_provider_revokes_it(set_up, kind):
    company = set_up(kind)
    login = accepted(company.log_in())

    for _ in range(2):
        renewed = accepted(company.renew(login))
        assert accepted(company.access(renewed["token"]))["name"] == login["name"]
        login["refresh_token"] = renewed["refresh_token"] or login["refresh_token"]
    company.provider.refresh_tokens.clear()

    assert "The refresh token is revoked" in refusal(company.renew(login))


@pytest.mark.parametrize("kind", [Keycloak, Entra, Okta])
def test_a_person_who_has_left_the_group_cannot_renew(set_up, kind):
    company = set_up(kind)
    login = accepted(company.log_in())

    company.provider.groups = []

    assert "no rule" in refusal(company.renew(login))


@each_provider
def test_a_token_is_valid_while_the_provider_lists_its_key(set_up, kind, monkeypatch):
    monkeypatch.setattr(providers, "PAUSE_SECONDS", 0)
    company = set_up(kind)
    tokens = [accepted(company.log_in())["token"]]

    for name in ("second", "third"):
        company.provider.keys = [company.provider.keys[-1], key(name)]
        tokens.append(accepted(company.log_in())["token"])

    assert [company.access(each).status_code for each in tokens] == [401, 200, 200]


@pytest.mark.parametrize(
    ("kind", "is_promised"), [(Keycloak, True), (Entra, False), (Okta, False), (Google, True)]
)
def test_clients_learn_whether_the_provider_names_itself(set_up, kind, is_promised):
    assert accepted(set_up(kind).http.get("/login/sso"))["sends_iss"] is is_promised


@pytest.mark.parametrize("kind", [Entra, Okta, Google])
def test_a_wrong_secret_is_reported_but_not_shown(set_up, kind, caplog):
    company = set_up(kind)
    company.provider.secret = SECRET[::-1]

    response = company.log_in()

    assert response.is_error
    assert kind.wrong_secret[1] in caplog.text
    assert "secret" in caplog.text  # Google's words alone do not say so.
    assert SECRET not in response.text + caplog.text


MISTAKES = {
    "Keycloak, full path": (Keycloak, {"path* off": "path* on"}, "/billing"),
    "Keycloak, no mapper": (Keycloak, {"*Group Membership*": ""}, "groups"),
    "Keycloak, realm roles": (Keycloak, {"{ groups": "{ realm_access.roles"}, "realm_access"),
    "Keycloak, no secret": (Keycloak, {"authentication* off": ""}, "client credentials"),
    "Keycloak, unverified email": (Keycloak, {"preferred_username": "email"}, "verified"),
    "Entra, single page": (Entra, {"*Web*": "", "`client_secret_file`": ""}, "Single-Page"),
    "Entra, no app roles": (Entra, {"app roles": ""}, "roles"),
    "Entra, no profile": (Entra, {" profile": ""}, "oid"),
    "Okta, the org's server": (Okta, {"/oauth2/default": "", "openid": "openid groups"}, "groups"),
    "Okta, thin token": (Okta, {"*Always*": ""}, "groups"),
    "Okta, no secret": (Okta, {"`client_secret_file`": ""}, "Client authentication"),
    "Google, groups": (Google, {"hd =": "groups ="}, "groups"),
}


@pytest.mark.parametrize(("kind", "changes", "cause"), MISTAKES.values(), ids=MISTAKES)
def test_a_refused_login_names_the_mistake(set_up, kind, changes, cause):
    assert cause in refusal(set_up(kind, changes).log_in())


@pytest.mark.parametrize(
    ("kind", "changes", "advice"),
    [
        (Keycloak, {"REALM": "REALM/"}, f"exactly '{Keycloak.issuer}'"),
        (Keycloak, {"/realms": "/auth/realms"}, "HTTP 404"),
        (Entra, {"TENANT-ID": "example.com"}, f"exactly '{Entra.issuer}'"),
        (Google, {"keys_url = ": ""}, "/oauth2/v3/certs, set it as keys_url"),
    ],
)
def test_the_log_explains_a_wrong_address(set_up, kind, changes, advice, caplog):
    company = set_up(kind, changes)

    assert company.log_in().status_code == 503
    assert company.provider.local(advice) in caplog.text


@pytest.mark.parametrize(
    ("kind", "left_out"),
    [(Entra, " offline_access"), (Okta, "*Refresh Token*"), (Google, ', prompt = "consent"')],
)
def test_a_login_works_without_a_refresh_token(set_up, kind, left_out):
    assert accepted(set_up(kind, {left_out: ""}).log_in())["refresh_token"] is None


def test_a_token_that_keycloak_gave_to_the_wiki_is_refused(set_up):
    company = set_up(Keycloak)

    assert "other_clients" in refusal(company.access(company.provider.token_for("wiki")))


@pytest.mark.parametrize(
    ("kind", "changes"),
    [
        (Keycloak, {}),
        (Entra, {}),
        (Google, {'hd = "example.com", ': "", EMAIL: "workers@project.iam.gserviceaccount.com"}),
    ],
)
def test_only_listed_programs_may_use_the_audience_of_the_login(set_up, kind, changes):
    company = set_up(kind, changes, 'other_clients = ["workers"]')

    assert accepted(company.access(company.provider.program_token("workers")))["roles"] == ["read"]
    assert "other_clients" in refusal(company.access(company.provider.program_token("wiki")))


def test_oktas_org_server_works_with_a_list_of_people(set_up):
    changes = {"/oauth2/default": "", 'groups = "billing"': f'preferred_username = ["{EMAIL}"]'}

    assert accepted(set_up(Okta, changes).log_in())["name"] == f"sso/{EMAIL}"


def test_okta_serves_people_and_programs(set_up):
    second = (
        f'[[issuer]]\nname = "apps"\nurl = "{Okta.issuer}"\naudience = "api://default"\n'
        '[[issuer.rule]]\nwhen = { cid = "jobs" }\nroles = ["work"]'
    )
    company = set_up(Okta, second_issuer=second)

    assert accepted(company.log_in())["name"] == f"sso/{EMAIL}"
    assert accepted(company.access(company.provider.program_token("jobs")))["name"] == "apps/jobs"


def test_the_refusal_of_entras_version_1_names_the_tokens_issuer(set_up):
    company = set_up(Entra)

    said = refusal(company.access(company.provider.program_token("workers", version="1.0")))

    assert company.provider.local("https://sts.windows.net/TENANT-ID/") in said


def test_the_refusal_of_googles_legacy_token_names_its_issuer(set_up):
    company = set_up(Google)
    claims = company.provider.claims({"scope": ["email"]}) | {"iss": "accounts.google.com"}

    assert "accounts.google.com" in refusal(company.access(company.provider.signed(claims)))


def test_a_private_google_account_with_the_companys_address_is_refused(set_up):
    company = set_up(Google)
    company.provider.domain = None

    assert "no rule" in refusal(company.log_in())


def test_all_groups_that_entra_sends_fit_into_a_request(set_up):
    company = set_up(Entra, BY_GROUP_ID)
    company.provider.group_count = 200

    assert accepted(company.access(accepted(company.log_in())["token"]))["roles"] == ["read"]


def test_app_roles_work_with_more_groups_than_entra_sends(set_up):
    company = set_up(Entra)
    company.provider.group_count = 201

    assert accepted(company.log_in())["name"] == f"sso/{OBJECT_ID}"


def test_a_person_learns_that_entra_has_left_out_their_groups(set_up):
    company = set_up(Entra, BY_GROUP_ID)
    company.provider.group_count = 201

    said = refusal(company.log_in())

    assert "above 200 groups: use app roles" in said
    assert not any("graph" in each for each in company.provider.requested)


@pytest.mark.parametrize(
    ("kind", "count", "cause"), [(Okta, 100, "too many groups"), (Keycloak, 2000, "limit")]
)
def test_too_many_groups_are_refused_at_the_login(set_up, kind, count, cause):
    company = set_up(kind)
    company.provider.groups += [f"department-{n}" for n in range(count)]

    assert cause in refusal(company.log_in())


@pytest.mark.long
@pytest.mark.parametrize(
    ("kind", "changes", "expected"),
    [
        *((kind, {}, f"logged in as sso/{name}") for kind, name in NAMES.items()),
        (Okta, {"openid": "openid groups"}, Okta.unknown_scope),
    ],
)
def test_the_terminal_reports_the_outcome(set_up, command_line, kind, changes, expected):
    company = set_up(kind, changes)
    command_line.environment |= {
        "QUORATE_URL": str(company.http.base_url),
        "XDG_STATE_HOME": str(command_line.directory),
    }

    assert expected in log_in(command_line, company.visit)
