"""Whose signed tokens count, what a refusal says, and what the audit trail keeps of people."""

import os
import time
from urllib.parse import quote

import aiohttp
import pytest

from quorate.client.client import Client
from quorate.client.errors import Unauthorized
from quorate.gateway.access.shared_settings import SharedSettings
from quorate.protocol.wire.ids import new_id
from tests.gateway.access import trusting_node
from tests.gateway.access.conftest import bearer
from tests.gateway.access.issuer import new_key

pytestmark = pytest.mark.asyncio(loop_scope="module")
issuer, node, no_pause = trusting_node.issuer, trusting_node.node, trusting_node.no_pause

# A person, and what an operator types for them.
READERS = {
    "sean.o'neil@example.com": "sso/sean.o'neil@example.com",
    "o'hara": "sso/o%27hara",
    "Jürgen Groß": "sso/JÜRGEN *",
    "Eva@Example.com": "sso/eva@example.com",
    "я" * 40: f"sso/{'я' * 40}",
}
SHARED = SharedSettings(audit_reads_by=tuple(READERS.values()))
PROGRAMS = """
[[issuer]]
name = "programs"
url = "{url}"
audience = "quorate"
name_claim = "client_id"
rule = [{{ when.client_id = "billing", roles = ["work"] }}]
"""


@pytest.mark.parametrize(
    ("more", "claims", "status"),
    [
        ("", {"aud": ["quorate", "account"], "azp": "wiki"}, 401),
        ("", {"azp": "wiki"}, 401),
        ("", {"azp": ["quorate"]}, 401),
        ('audience = "api"', {"azp": "wiki"}, 401),
        ('other_clients = ["shop"]', {"azp": "wiki"}, 401),
        ('other_clients = ["wiki"]', {"aud": "wiki", "azp": "wiki"}, 401),
        ('other_clients = ["wiki"]', {"azp": "wiki"}, 200),
        ('audience = "api"', {"aud": ["quorate", "api"], "azp": "wiki"}, 200),
        ('audience = "quorate"', {"azp": "wiki"}, 200),
        ("", {"aud": ["quorate", "account"], "azp": "quorate"}, 200),
        ("", {"aud": ["quorate", "account"]}, 200),
    ],
)
async def test_a_token_for_the_client_must_have_been_issued_to_it(
    node, issuer, more, claims, status
):
    node.trust(issuer.entry(more=more))

    assert await node.status(issuer.token(**claims)) == status


@pytest.mark.parametrize(
    ("claims", "cause"),
    [
        (
            {"azp": "wiki"},
            'azp is "wiki"; if that application may use Quorate, list it in other_cl',
        ),
        ({"aud": "account"}, 'aud is "account", but the issuer sso has client_id = "quorate"'),
        ({"iss": "https://a.example/"}, 'its claim iss is "https://a.example/"'),
        (
            {"groups": None},
            'the token has no claim groups or team.country (it has ["aud", "email",',
        ),
        ({"groups": None}, 'login_parameters = { scope = "openid profile email groups" }'),
        ({"groups": [], "team": {"country": None}}, "the claim team.country is empty"),
        ({"email": ""}, "the claim email is empty"),
        ({"groups": ["/staff", "Büro"]}, 'the claim groups is ["/staff", "Büro"]'),
        ({"groups": ['"\r\n']}, r'the claim groups is ["\"\r\n"]'),
        ({"groups": [], "team": {"country": 7}}, "the claim team.country is 7"),
        ({"groups": None, "_claim_names": {"groups": "src1"}}, "has left out the claim groups"),
        ({"email": None}, "must name a claim with a text, but the token has no claim email"),
        ({"email_verified": False}, "the claim email is ignored, because email_verified is false"),
    ],
)
async def test_a_refusal_names_the_claim_and_its_value(node, issuer, claims, cause):
    node.trust(issuer.entry(more='name_claim = "email"'))
    token = issuer.token(**{"email": "ann@example.com"} | claims)

    _, problem = await node.ask(token)
    async with Client(node.guarded.url, token=token, patience_seconds=0) as client:
        with pytest.raises(Unauthorized) as raised:
            await client.queues()

    assert cause in problem["detail"]
    assert cause in str(raised.value)
    assert "writers" not in str(problem)  # A value of a rule.


async def test_a_monitor_sees_their_claims_and_rules(node, issuer):
    node.trust(issuer.entry() + '[[issuer.rule]]\nwhen.groups = "support"\nroles = ["monitor"]')

    _, access = await node.ask(issuer.token(groups=["support"], number=2**70))

    signed = access["signed"]
    assert (signed["issuer"], signed["rules"]) == ("sso", [4])
    assert (signed["claims"]["groups"], signed["claims"]["number"]) == ('["support"]', str(2**70))


@pytest.mark.usefixtures("no_pause")
async def test_one_provider_serves_people_and_programs(node, issuer):
    node.trust(issuer.entry(more='name_claim = "email"') + PROGRAMS.format(url=issuer.url))
    issuer.keys = [new_key()]

    _, program = await node.ask(issuer.token(azp="billing", client_id="billing"))
    _, person = await node.ask(issuer.token(email="ann@example.com"))
    wiki = await node.status(issuer.token(email="ann@example.com", azp="wiki"))
    status, other = await node.ask(issuer.token(client_id="shop"))

    assert (program["name"], program["roles"]) == ("programs/billing", ["work"])
    assert (person["name"], wiki, status) == ("sso/ann@example.com", 401, 403)
    assert 'client_id is "shop". Also, name_claim of the issuer sso' in other["detail"]


@pytest.mark.parametrize(
    ("groups", "said"),
    [(["staff"], "takes the token, as programs/billing"), ([], "sso/ann a role")],
)
async def test_a_login_never_ends_at_another_entry(node, issuer, groups, said):
    node.trust(PROGRAMS.format(url=issuer.url) + issuer.entry())
    issuer.person = {"client_id": "billing", "groups": groups}

    _, problem = await node.log_in(issuer)

    assert said in problem["detail"]


@pytest.mark.parametrize(("person", "typed"), READERS.items(), ids=range(len(READERS)))
async def test_reads_are_recorded_and_found_under_the_name_as_typed(node, issuer, person, typed):
    _, task = await node.ask(issuer.token(), "/tasks", "POST", type="a", data=1)
    for reader in (person, "somebody else"):
        await node.ask(issuer.token(sub=reader), f"/tasks/{task['id']}")

    _, by_name = await node.ask(issuer.token(), f"/audit?by={quote(typed)}")
    _, by_task = await node.ask(issuer.token(), f"/audit?target={task['id']}")

    assert [each["action"] for each in by_name["records"]] == ["read_task"]
    assert by_name["records"] == by_task["records"]


async def test_a_target_finds_messages_and_actions_by_filter(node, issuer):
    async with Client(node.guarded.url, token=issuer.token()) as client:
        queue = new_id()
        sent = await client.call("send", {"name": "say", "task": {"type": "chat", "queue": queue}})
        await client.cancel_tasks(parent=sent["task_id"], queue=queue, tenant="acme")

    for target in (sent["task_id"], queue):
        _, audit = await node.ask(issuer.token(), f"/audit?target={target}")
        assert [each["action"] for each in audit["records"]] == ["cancel_tasks", "send"]


@pytest.mark.long
async def test_a_download_outlasts_its_token_but_not_its_rights(node, issuer):
    entry = issuer.entry().replace('"operate"', '"admin"')
    node.trust(entry)
    data = os.urandom(12 << 20).hex()  # More than the buffers of both sockets hold.
    async with Client(node.guarded.url, token=issuer.token()) as client:
        task = f"/tasks/{(await client.submit('a', data)).id}"
    token = issuer.token(exp=int(time.time()) + 8)
    paths = (f"{task}/data", f"{task}/data", "/cluster/backup")
    value, revoked, backup = [await node.web.get(each, headers=bearer(token)) for each in paths]

    assert (await node.ask(token, f"{task}?wait=60"))[0] == 401

    assert len(await backup.read()) > 12 << 20
    assert await value.json() == data
    assert await node.status(token) == 401
    node.trust(entry.replace("staff", "board"))
    with pytest.raises(aiohttp.ClientPayloadError):
        await revoked.read()
