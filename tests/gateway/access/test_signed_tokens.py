"""Tokens that an OpenID Connect issuer has signed."""

import asyncio
import hmac
import json
import time

import pytest
from joserfc.jwk import RSAKey

from quorate.base.errors import ConfigurationError
from quorate.client.client import Client
from quorate.client.errors import Unauthorized
from quorate.gateway.access import providers, tokens
from quorate.gateway.proxy.proxy import create_proxy
from quorate.gateway.server.listener import serve
from tests.gateway.access import trusting_node
from tests.gateway.access.conftest import bearer
from tests.gateway.access.issuer import Issuer, encoded, new_key

issuer, node, no_pause = trusting_node.issuer, trusting_node.node, trusting_node.no_pause
with_node = pytest.mark.asyncio(loop_scope="module")

HEAD = '[[issuer]]\nname = "a"\nurl = "https://a.example"\n'
TWICE = HEAD + "{0}\n" + HEAD.replace('"a"', '"b"') + "{0}"
RULE = f'{HEAD}audience = "a"\n[[issuer.rule]]\nroles = ["read"]\n'
LOGIN = HEAD.replace('"a"', '"people"') + 'client_id = "a"\n'


def unsigned(issuer):
    return f"{encoded({'alg': 'none'})}.{encoded(issuer.claims())}."


def with_public_key_as_secret(issuer):
    key = issuer.keys[0]
    text = f"{encoded({'alg': 'HS256', 'kid': key.kid})}.{encoded(issuer.claims())}"
    return f"{text}.{encoded(hmac.digest(key.as_pem(private=False), text.encode(), 'sha256'))}"


def with_rsa(issuer):
    return issuer.token(RSAKey.generate_key(2048), {"alg": "RS256", "kid": issuer.keys[0].kid})


def with_other_claims(issuer):
    header, _, signature = issuer.token(groups=["docs"]).split(".")
    return f"{header}.{encoded(issuer.claims())}.{signature}"


INVALID = [
    (lambda i: i.token(exp=1_000_000_000), "expired at 2001-09-09T01:46:40"),
    (lambda i: i.token(exp=None), "has no valid time of expiry"),
    (lambda i: i.token(exp=1e300), "has no valid time of expiry"),
    (lambda i: i.token(nbf=int(time.time()) + 500), "is not valid yet"),
    (unsigned, "is not signed"),
    (with_public_key_as_secret, "is not signed with a public key"),
    (with_rsa, "is signed with an algorithm that does not fit its key"),
    (lambda i: i.token(new_key()), "is not signed with a key of the issuer sso"),
    (lambda i: i.token(new_key(), {"kid": i.keys[0].kid}), "has a wrong signature"),
    (with_other_claims, "has a wrong signature"),
    (lambda i: i.token(aud="shop"), "is meant for another audience"),
    (lambda i: i.token(aud=None), "is meant for another audience"),
    (lambda i: i.token(iss=f"{i.url}/other"), "is from an issuer that the tokens file does not"),
]


@with_node
@pytest.mark.slow
async def test_an_invalid_token_is_refused_with_its_reason(node, issuer):
    for make, reason in INVALID:
        token = make(issuer)

        status, problem = await node.ask(token)

        assert (status, problem["detail"][: len(reason) + 10]) == (401, f"the token {reason}")
        async with Client(node.guarded.url, token=token, patience_seconds=0) as client:
            with pytest.raises(Unauthorized, match=f"refused the token, which {reason}"):
                await client.queues()


@with_node
async def test_a_malformed_token_is_refused(node, issuer):
    claims, odd = issuer.claims(), [None, 1, [], {}, [[]], "\ud800"]
    headers = [{"alg": "ES256", field: each} for field in ("alg", "kid", "crit") for each in odd]
    malformed = ["a.b.c", "..", f"{encoded(b'[' * 3000)}.e30.", f"{encoded([])}.{encoded([])}."]
    malformed += [f"{encoded(header)}.{encoded(claims)}.AA" for header in headers]
    malformed += [issuer.token(**{c: each}) for c in ("aud", "exp", "sub") for each in odd[2:5]]

    assert {await node.status(token) for token in malformed} == {401}


@with_node
async def test_all_rules_that_match_give_their_grants(node, issuer):
    token = issuer.token(groups=["docs"], team={"country": "de"}, aud=["shop", "quorate"])

    _, both = await node.ask(token)
    _, one = await node.ask(issuer.token(groups="docs", team={"country": "fr"}))

    assert both["grants"] == [
        {"roles": ["work"], "queues": ["docs.*"]},
        {"roles": ["submit"], "queues": ["billing.*"]},
    ]
    assert (one["name"], one["roles"], one["queues"]) == ("sso/ann", ["work"], ["docs.*"])
    for queue, status in (("billing.eu", 201), ("docs.eu", 403)):
        assert (await node.ask(token, "/tasks", "POST", type="a", data=1, queue=queue))[0] == status


@with_node
async def test_nobody_has_a_role_without_a_rule(node, issuer):
    token = issuer.token(groups=["staffer", "Staff", {"staff": 1}], roles=["admin"])
    proxy = await serve(create_proxy({"node1": node.guarded.url}), "127.0.0.1", 0)

    status, problem = await node.ask(token)

    assert status == 403
    assert problem["detail"].startswith("no rule of the tokens file gives sso/ann a role: ")
    for url in (node.guarded.url, f"http://127.0.0.1:{proxy.addresses[0][1]}"):
        async with Client(url, token=token, patience_seconds=0) as client:
            with pytest.raises(Unauthorized, match="matches no rule"):
                await client.queues()
    await proxy.cleanup()


@with_node
async def test_an_email_address_that_is_not_verified_is_no_name(node, issuer):
    node.trust(issuer.entry(more='name_claim = "email"'))

    _, verified = await node.ask(issuer.token(email="ann@example.com", email_verified=True))
    status = await node.status(issuer.token(email="ann@example.com", email_verified=False))

    assert (verified["name"], status) == ("sso/ann@example.com", 401)


@with_node
async def test_names_are_short_plain_and_different(node, issuer):
    people = ["ann", "Ann", "\u0430nn", "ann\n", "ann%0A", "<b>\u202e", "a" * 999, "a" * 998 + "b"]

    names = [(await node.ask(issuer.token(sub=each)))[1]["name"] for each in people]

    assert len(set(names)) == len(people)
    assert all(len(each) <= 128 and each.isascii() and each.isprintable() for each in names)
    with pytest.raises(ConfigurationError, match="name: must be"):
        node.guarded.issue(names[0], ["read"])


@with_node
async def test_one_issuer_cannot_sign_for_another(node, issuer):
    with Issuer() as other:
        node.trust(issuer.entry() + other.entry("partner"))

        _, own = await node.ask(other.token())
        status = await node.status(other.token(iss=issuer.url))

    assert (own["name"], status) == ("partner/ann", 401)


@with_node
async def test_tasks_events_and_the_audit_trail_name_the_person(node, issuer):
    token = issuer.token(sub="bob@example.com")
    _, task = await node.ask(token, "/tasks", "POST", type="a", data=1)
    await node.ask(token, f"/tasks/{task['id']}", "DELETE")

    _, events = await node.ask(token, f"/tasks/{task['id']}/events")
    _, audit = await node.ask(token, "/audit?by=sso/bob@example.com")

    assert task["submitted_by"] == events["events"][-1]["by"] == "sso/bob@example.com"
    assert [(each["action"], each["target"]) for each in audit["records"]] == [
        ("cancel", task["id"])
    ]


@with_node
async def test_an_upload_belongs_to_the_person_and_not_to_the_token(node, issuer):
    async def submitted(token, ticket):
        async with node.connected(token) as connection:
            body = {"type": "a", "data": None, "upload": ticket}
            return (await connection.call("submit", body, timeout_seconds=20)).status

    async with node.connected(issuer.token()) as connection:
        chunk = {"id": "018f0000-0000-7000-8000-000000000001", "number": 0, "content": b"\x01"}
        ticket = (await connection.call("add_chunk", chunk, timeout_seconds=20)).value["upload"]

    assert await submitted(issuer.token(sub="bob"), ticket) == 409
    assert await submitted(node.guarded.issue("ann", ["submit"]), ticket) == 409
    assert await submitted(issuer.token(), ticket) == 201


@with_node
@pytest.mark.usefixtures("no_pause")
async def test_a_new_key_works_at_once_and_a_withdrawn_one_ends_its_connections(node, issuer):
    old = issuer.token()
    async with node.connected(old) as connection:
        issuer.keys = [new_key()]

        assert await node.status(issuer.token()) == 200

        await asyncio.wait_for(connection.closed.wait(), 30)
    assert await node.status(old) == 401


@with_node
async def test_a_changed_rule_applies_to_tokens_that_were_accepted(node, issuer):
    token = issuer.token()
    async with node.connected(token) as connection:
        node.trust(issuer.entry().replace('"staff"', '"board"'))

        await asyncio.wait_for(connection.closed.wait(), 30)
    assert await node.status(token) == 403


@with_node
@pytest.mark.slow
async def test_a_flood_of_unknown_keys_costs_the_provider_one_fetch(node, issuer, monkeypatch):
    monkeypatch.setattr(providers, "PAUSE_SECONDS", 3_600)
    node.trust("")
    node.trust(issuer.entry())  # Now no fetch has been made.
    issuer.paths.clear()
    key = new_key()
    flood = [issuer.token(key, {"kid": str(n), "jku": f"{issuer.url}/jku"}) for n in range(300)]

    together = await asyncio.gather(*map(node.status, flood[:200]))
    in_turn = [await node.status(token) for token in flood[200:]]

    assert {*together, *in_turn} == {401}
    assert issuer.paths == ["/.well-known/openid-configuration", "/keys"]


@with_node
@pytest.mark.usefixtures("no_pause")
@pytest.mark.parametrize("trouble", ["down", "hangs"])
async def test_known_keys_and_static_tokens_outlast_the_provider(
    node, issuer, trouble, monkeypatch
):
    monkeypatch.setattr(providers, "WAIT_SECONDS", 0.05)
    monkeypatch.setattr(providers, "REQUEST_SECONDS", 3_600)  # No request may wait for that.
    (issuer.stop if trouble == "down" else issuer.is_answering.clear)()

    status, problem = await node.ask(issuer.token(new_key()))
    static = node.guarded.issue("app", ["read"])  # The node reads the file again.

    assert (status, problem["code"]) == (503, "issuer_unavailable")
    assert [await node.status(each) for each in (static, issuer.token())] == [200, 200]


@with_node
@pytest.mark.usefixtures("no_pause")
async def test_a_node_that_has_started_without_its_provider_recovers(node, issuer, monkeypatch):
    monkeypatch.setattr(providers, "WAIT_SECONDS", 0.05)
    issuer.is_answering.clear()
    node.trust("")
    node.trust(issuer.entry())
    assert await node.status(issuer.token()) == 503
    assert (await node.ask(None, "/login/sso"))[0] == 503

    issuer.is_answering.set()
    await node.fetched()

    assert await node.status(issuer.token()) == 200


@with_node
async def test_keys_come_only_from_where_the_file_says(node, issuer, caplog):
    with Issuer() as other:
        forged = other.token(iss=issuer.url)
        for keys_url in (f"{other.url}/keys", f"{issuer.url}/moved"):
            issuer.described = {"jwks_uri": keys_url}
            node.trust("")
            node.trust(issuer.entry())
            assert [await node.status(each) for each in (forged, issuer.token())] == [503, 503]
        assert other.paths == []
        assert f"if you trust {other.url}/keys, set it as keys_url" in caplog.text

        node.trust(issuer.entry(more=f'keys_url = "{other.url}/keys"'))

        assert await node.status(forged) == 200


@with_node
@pytest.mark.slow
async def test_all_that_a_token_has_opened_ends_when_it_expires(node, issuer):
    token = issuer.token(exp=int(time.time()) + 3)
    _, task = await node.ask(token, "/tasks", "POST", type="a", data=1)
    events = await node.web.get("/events", headers=bearer(token))

    async with node.connected(token) as connection, asyncio.timeout(30):
        status, problem = await node.ask(token, f"/tasks/{task['id']}?wait=60")
        await connection.closed.wait()
        await events.read()

    assert (status, problem["detail"][:20]) == (401, "the token expired at")
    assert (await node.ask(token, "/tasks", "POST", type="a", data=1))[0] == 401


@with_node
@pytest.mark.parametrize(
    ("changes", "person", "detail"),
    [
        ({}, {}, None),
        ({"code_verifier": "w" * 43}, {}, "the issuer sso says 'invalid_grant'"),
        ({"nonce": "other"}, {}, "the ID token has another nonce"),
        ({}, {"aud": "shop"}, "is meant for another audience"),
        ({}, {"groups": []}, "no rule of the tokens file gives sso/ann a role"),
    ],
)
async def test_a_code_gives_a_token_only_for_its_own_login(node, issuer, changes, person, detail):
    issuer.person = person

    status, answer = await node.log_in(issuer, **changes)

    if detail is None:
        assert await node.status(answer["token"]) == 200
    else:
        assert (status in (401, 403), detail in answer["detail"]) == (True, True), answer
        assert "eyJ" not in json.dumps(answer)


@with_node
async def test_only_so_many_logins_wait_for_a_provider_that_hangs(node, issuer, monkeypatch):
    monkeypatch.setattr(providers, "LOGINS_MAX", 2)
    monkeypatch.setattr(providers, "REQUEST_SECONDS", 3_600)
    issuer.is_answering.clear()
    asking = [node.ask(None, "/login/sso/renew", "POST", refresh_token=n) for n in "abc"]
    answers = asyncio.as_completed(asking)

    first, _ = await next(answers)
    issuer.is_answering.set()

    assert [first, *[(await each)[0] for each in answers]] == [429, 401, 401]


@pytest.mark.parametrize(
    ("text", "message"),
    [
        (HEAD, "issuer 1: audience is missing"),
        (HEAD.replace("https", "http"), "url: must be a URL that begins with https://"),
        (HEAD.replace("//", "//a:secret@"), "has no password"),
        (HEAD.replace('"a"', '"a/b"'), "name: must be 1 to 32 letters"),
        (f'{HEAD}audience = "a"\nca_file = "absent"', "ca_file: the file cannot be read"),
        (f'{HEAD}client_secret = "secret"', "unknown field 'client_secret'"),
        (f'{HEAD}client_id = "a"\nlogin_parameters.state = "a"', "state cannot be changed"),
        (f'{HEAD}audience = "a"\n' * 2, "issuer 2: an earlier issuer has the same name, a"),
        (f'{HEAD}client_id = "a"\nother_clients = ["*"]', "must list exact client ids"),
        (f'{HEAD}audience = "a"\nother_clients = ["b"]', "other_clients needs client_id"),
        (f'{HEAD}audience = "a"\nname_claim = ["email", "sub"]', "add a second"),
        (f'{HEAD}proxy = "proxy:3128"', "proxy: must be a URL such as http://"),
        (f'{HEAD}proxy = "http://p"\nkeys_url = "http://localhost"', "keys_url: with a proxy"),
        (f'{HEAD}internal_url = "http://keycloak"', "internal_url: must be a URL that begins"),
        (TWICE.format('client_id = "c"'), "issuer 2: a has the same url and client_id"),
        (TWICE.format('audience = "c"'), "issuer 2: a has the same url and audience and name_cl"),
        (f'{LOGIN}{RULE}when.groups = "staff"', "rule 1 of a would accept .* azp, .* or sub"),
        (f'{RULE}when.groups = "staff"\n{LOGIN}', "its audience 'a' is the client_id of people"),
        (RULE, "issuer 1: rule 1: when is missing"),
        (RULE + "when = {}", "when: must name a claim"),
        (RULE + "when.team = {}", "when.team: must name a claim"),
        (RULE + 'when.email = "*@example.com"', r"when.email: \* is no wildcard here"),
        (RULE + 'when.a = "b"\nqueue = "c"', "rule 1: unknown field 'queue'"),
    ],
)
def test_a_mistake_in_an_issuer_is_named(text, message):
    with pytest.raises(ConfigurationError, match=message):
        tokens.read(text)
