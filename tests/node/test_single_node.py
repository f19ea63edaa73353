"""`quorate node --data DIR`: one node with its settings in variables, which can grow."""

import errno
import json
import os
import shutil
import socket
import sys
from contextlib import ExitStack, contextmanager
from pathlib import Path
from urllib.error import HTTPError, URLError
from urllib.request import Request, urlopen

import pytest

from quorate import BlockingClient
from quorate.base.backups import targets
from quorate.base.errors import ConfigurationError, StorageError
from quorate.base.system.volumes import transient_kind
from quorate.client.errors import Forbidden
from quorate.cluster.raft.storage import Directory
from quorate.cluster.replication.status import MemberStatus
from quorate.cluster.snapshots.restore import check_empty
from quorate.gateway.access.tokens import digest_of, read_variable
from quorate.gateway.server.member_views import url_of
from quorate.node.backup_storage import places
from quorate.worker.processes.watched_process import create_liveness_file
from tests.ports import next_port
from tests.waiting import until

TOKEN, OTHER = "c2VjcmV0+b2Yv/YSBwbGF0Zm9ybQ==", "0123456789abcdef01234567"
MEMORY = Path("/dev/shm")  # noqa: S108
SECRET = "the secret of all three nodes"  # noqa: S105


def get(url, token=TOKEN, **headers):
    """The status and the text, or None if nobody listens."""
    headers["Authorization"] = f"Bearer {token}"
    try:
        with urlopen(Request(url, headers=headers)) as answer:  # noqa: S310
            return answer.status, answer.read().decode()
    except HTTPError as error:
        with error:
            return error.code, ""
    except (URLError, ConnectionError):
        return None, ""


@contextmanager
def running(command_line, port, log=None, *, waits_for="readyz", **variables):
    """A node that has no options. When it has stopped, its output is added to *log*."""
    given = {"EPHEMERAL": "1"}  # The tests may run in a container.
    given |= {"DATA": "data", "HTTP": f"127.0.0.1:{port}", "TOKENS": TOKEN} | variables
    with command_line.running("node", **{f"QUORATE_{n}": v for n, v in given.items()}) as node:
        url = f"http://127.0.0.1:{port}"
        until(lambda: get(f"{url}/{waits_for}")[0] == 200 or node.poll() is not None)
        assert node.poll() is None, node.stdout.read()
        yield url
        node.terminate()
        ([] if log is None else log).append(node.stdout.read())


def has_ipv6():
    try:
        socket.create_server(("::1", 0), family=socket.AF_INET6).close()
    except OSError:
        return False
    return True


@pytest.mark.parametrize(
    ("arguments", "variables", "message"),
    [
        ("--http :5000", {}, "needs tokens"),
        ("--http :5000", {"SECRET": SECRET}, "needs tokens"),
        ("--http :5000", {"TOKENS": ""}, "QUORATE_TOKENS is set but empty"),
        ("", {"TOKENS": " , "}, "QUORATE_TOKENS is set but empty"),
        ("--http 0.0.0.0:5000", {"SECRET": SECRET}, "quorate token new admin"),
        ("--http [::]:5000", {"ALLOW_OPEN_PORT": "0"}, "needs tokens"),
        ("--http 0.0.0.0:5000", {"SECRET": ""}, "QUORATE_SECRET holds 0 bytes"),
        ("--raft-bind 0.0.0.0:7600", {"TOKENS": TOKEN}, "has no secret"),
        ("--raft-bind :7600", {"TOKENS": TOKEN, "SECRET": SECRET}, "is not an address"),
        ("--id a --cluster a=10.0.0.1:7600 --http :5000", {"TOKENS": TOKEN}, "has no secret"),
        ("--id node1", {}, "Missing option '--cluster'"),
        ("--cluster node1=127.0.0.1:7600", {}, "Missing option '--id'"),
        ("", {"ID": "", "CLUSTER": ""}, "is set but empty"),
    ],
)
def test_no_node_opens_by_accident(command_line, arguments, variables, message):
    variables = {f"QUORATE_{name}": value for name, value in variables.items()}

    done = command_line.run("node", "--data", "data", *arguments.split(), **variables)

    assert (done.returncode != 0, message in done.stderr) == (True, True), done.stderr
    assert not (command_line.directory / "data").exists()


def test_the_variable_lists_tokens_with_their_roles():
    owner, app = read_variable(f"{TOKEN},\n app:submit+read:{OTHER}\n")

    assert (owner.name, owner.digest, app.name) == ("admin", digest_of(TOKEN), "app")


@pytest.mark.parametrize(
    "text",
    [
        OTHER[:-1], f"{OTHER},{OTHER}", f"app:{OTHER}", f"{OTHER}:read:{TOKEN}", f'"{OTHER}"',
        f"app:{'abcdef' * 4}:{OTHER}", f"-:read:{OTHER}",
    ],
)  # fmt: skip
def test_a_wrong_entry_is_refused_without_being_quoted(text):
    with pytest.raises(ConfigurationError, match="QUORATE_TOKENS: entry") as refusal:
        read_variable(text)

    assert "abcdef" not in str(refusal.value)


@pytest.mark.long
def test_it_serves_both_protocols_keeps_its_tasks_and_never_shows_its_tokens(command_line):
    port, log = next_port(), []
    tokens = f"{TOKEN},app:submit:{OTHER}"
    with running(command_line, port, log, HTTP=f":{port}", TOKENS=tokens) as url:
        with BlockingClient(url, token=OTHER) as app:
            handle = app.submit("mail")
            with pytest.raises(Forbidden):
                app.queues()
        assert get(f"{url}/tasks", "wrong")[0] == 401
        proxied = [get(f"{url}/tasks", each, Host="tasks.example.com") for each in (TOKEN, "wrong")]
        assert [status for status, _ in proxied] == [200, 401]
        assert not has_ipv6() or get(f"http://[::1]:{port}/tasks")[0] == 200
    with running(command_line, port, log, HTTP=f":{port}", TOKENS=tokens) as url:
        paths = (f"tasks/{handle.id}", "cluster", "cluster/log", "access", "metrics", "audit")
        answers = [get(f"{url}/{each}") for each in paths]
        options = ("--url", url, "--bundle", "bundle", "--timeout", "60")
        doctor = command_line.run("doctor", *options, QUORATE_TOKEN=TOKEN)

    assert [status for status, _ in answers] == [200] * len(paths)
    assert json.loads(answers[0][1])["submitted_by"] == "app"
    assert ["STARTING EMPTY" in each for each in log] == [True, False]
    assert "serves plain HTTP" in doctor.stdout
    shown = str([log, answers, doctor, (command_line.directory / "bundle").read_text()])
    assert (TOKEN in shown, OTHER in shown) == (False, False)


@pytest.mark.long
def test_it_grows_into_three_which_can_then_move_to_other_addresses(command_line):
    ports = {f"node{number}": next_port() for number in (1, 2, 3)}
    single = running(command_line, ports["node1"], DATA="node1")
    with single as url, BlockingClient(url, token=TOKEN) as client:
        handle = client.submit("mail")

    def start(stack, raft, names):
        cluster = ",".join(f"{name}=127.0.0.1:{port}" for name, port in raft.items())
        common = {"CLUSTER": cluster, "SECRET": SECRET, "waits_for": "livez"}
        for name in names:
            stack.enter_context(running(command_line, ports[name], ID=name, DATA=name, **common))

    with ExitStack() as stack:
        start(stack, raft := {name: next_port() for name in ports}, ports)
        for name in ("node2", "node3"):
            add = ("cluster", "add", name, f"127.0.0.1:{raft[name]}", "--url", url)
            done = command_line.run(*add, QUORATE_TOKEN=TOKEN)
            assert done.returncode == 0, done.stderr
    with ExitStack() as stack:
        start(stack, {name: next_port() for name in ports}, ("node2", "node3"))
        with BlockingClient(f"http://127.0.0.1:{ports['node3']}", token=TOKEN) as client:
            assert client.task(handle.id)["type"] == "mail"

    alone = command_line.run(
        "node", "--ephemeral", "--data", "node1", "--http", f"127.0.0.1:{ports['node1']}"
    )
    assert "belongs to a cluster with node2, node3" in alone.stderr


@pytest.mark.long
def test_adding_a_node_that_cannot_be_reached_says_so_while_it_waits(command_line):
    own = {"ID": "node1", "CLUSTER": f"node1=127.0.0.1:{next_port()}", "SECRET": SECRET}
    with running(command_line, next_port(), **own) as url:
        add = ("cluster", "add", "node2", f"127.0.0.1:{next_port()}", "--url", url)
        with command_line.running(*add, QUORATE_TOKEN=TOKEN) as adding:
            said = adding.stdout.readline()

    assert said == "node2 has received nothing yet. Can the leader reach its Raft address?\n"


@pytest.mark.long
def test_a_copy_of_its_directory_becomes_a_backup(command_line):
    port, folder = next_port(), command_line.directory
    with running(command_line, port) as url, BlockingClient(url, token=TOKEN) as client:
        handle = client.submit("mail")
        shutil.copytree(folder / "data", folder / "snapshot", ignore=lambda *_: ["reserve.tmp"])
    command_line.run("backup", "saved", "--data", "snapshot")
    command_line.run("restore", "saved", "--data", "restored", "--no-maintenance")

    with running(command_line, port, DATA="restored") as url:
        assert get(f"{url}/tasks/{handle.id}")[0] == 200


def test_nodes_that_announce_one_name_are_asked_at_their_raft_hosts():
    empty = MemberStatus(*[None] * len(MemberStatus._fields))
    members = [
        empty._replace(id=name, raft=f"{name}.internal:7600", http="http://fly-local-6pn:5000")
        for name in ("a", "b")
    ]

    assert url_of(members[1], members) == "http://b.internal:5000"
    assert url_of(members[1], members[1:]) == "http://fly-local-6pn:5000"


@pytest.mark.parametrize(("path", "kind"), [("/data/node", "overlay"), ("/my disk/node", None)])
def test_a_directory_outside_any_volume_is_noticed(tmp_path, path, kind):
    (tmp_path / "mounts").write_text("overlay / overlay rw 0 0\n/dev/b /my\\040disk ext4 rw 0 0\n")

    assert transient_kind(Path(path), tmp_path / "mounts") == kind


@pytest.mark.skipif(not transient_kind(MEMORY), reason="it needs a file system in memory")
def test_a_single_node_refuses_a_directory_that_would_vanish(command_line):
    data = MEMORY / f"quorate-test-{next_port()}"

    done = command_line.run("node", "--data", str(data))

    assert (done.returncode, data.exists()) == (2, False)
    assert "mount a volume there or, for a trial, give --ephemeral" in done.stderr


@pytest.mark.skipif(sys.platform == "win32", reason="it has no user ids")
@pytest.mark.parametrize(
    ("use", "is_own"),
    [
        (Directory, True),
        (check_empty, True),
        (lambda path: places.folder(path).names(), True),
        (lambda path: places.folder(path).target("new.backup").begin(), True),
        (lambda path: targets.File(path / "new.backup").begin(), False),
        (lambda path: create_liveness_file(path / "liveness"), False),
    ],
)
def test_a_volume_of_another_user_gets_a_remedy(tmp_path, monkeypatch, use, is_own):
    def refuse(*_, **__):  # The tests may run as root, whom nothing is denied.
        raise PermissionError(errno.EACCES, "Permission denied")

    with monkeypatch.context() as patch:
        for owner, name in ((Path, "mkdir"), (Path, "iterdir"), (os, "open")):
            patch.setattr(owner, name, refuse)
        with pytest.raises((StorageError, ConfigurationError)) as refusal:
            use(tmp_path)

    user = f"{os.getuid()}:{os.getgid()}"
    assert f"runs as the user {user}" in str(refusal.value)
    assert (f"chown -R {user} {tmp_path}`" in str(refusal.value)) == is_own
