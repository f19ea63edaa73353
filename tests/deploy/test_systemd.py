"""The units of deploy/ under the real systemd, which `systemd.sh` starts."""

import json
import os
import subprocess
import sys
from pathlib import Path
from secrets import token_hex

import pytest

from tests.crash.conftest import skip_out_loud
from tests.manual.pages import ROOT
from tests.runbooks import pages

pytestmark = [pytest.mark.long, pytest.mark.timeout(300)]

SCRIPT = Path(__file__).with_name("systemd.sh")
QUORATE = Path(sys.executable).with_name("quorate")
# The test's installation may be in /tmp or in a home directory, which the units hide.
FOR_TEST = f"""
[Service]
ProtectHome=tmpfs
BindReadOnlyPaths={ROOT} {sys.prefix} {sys.base_prefix}
RestartSec=0
StandardOutput=append:/var/log/quorate
"""
NODE = "QUORATE_ID=node1\nQUORATE_CLUSTER=node1=127.0.0.1:7600\nQUORATE_HTTP=127.0.0.1:5000\n"


class Host:
    def __init__(self, pid):
        self._pid = pid

    def run(self, script):
        spaces = {"mount": "mnt", "net": "net", "pid": "pid_for_children"}
        enter = [f"--{name}=/proc/{self._pid}/ns/{file}" for name, file in spaces.items()]
        shell = ["timeout", "120", "bash", "-ec", script]
        variables = {"PATH": f"{QUORATE.parent}:{os.defpath}"}
        done = subprocess.run(
            ["nsenter", *enter, *shell], env=variables, capture_output=True, text=True, check=False
        )
        assert done.returncode == 0, done.stderr + self.run("cat /var/log/quorate || true")
        return done.stdout.strip()

    def until(self, condition):
        self.run(f"until {condition}; do sleep 0.2; done")

    def set(self, unit, line):
        self.run(f"echo '{line}' >> /etc/quorate/{unit}.env")

    def show(self, unit, name):
        return self.run(f"systemctl show --value -p {name} quorate-{unit}")


@pytest.fixture
def host(tmp_path):
    if not (Path("/lib/systemd/systemd").exists() and os.access("/sys/fs/cgroup", os.W_OK)):
        skip_out_loud("this needs systemd, and to write to /sys/fs/cgroup")
    files = {"etc/quorate/node.env": NODE, "etc/quorate/worker.env": "", "srv/quorate-worker/a": ""}
    files |= {f"units/{name}.target": "[Unit]" for name in ("basic", "sysinit")}
    for unit in ROOT.glob("deploy/*.service"):
        text = unit.read_text().replace("/opt/quorate/bin/quorate", str(QUORATE))
        files[f"units/{unit.name}"] = text + FOR_TEST
    for name, text in files.items():
        (tmp_path / name).parent.mkdir(parents=True, exist_ok=True)
        (tmp_path / name).write_text(text)
    command, pipe = [SCRIPT, f"quorate-test-{token_hex(4)}"], subprocess.PIPE
    with subprocess.Popen(command, cwd=tmp_path, stdin=pipe, stdout=pipe) as script:
        pid = int(script.stdout.readline())
        # Before that, the commands would not reach the namespaces, but the machine's own systemd.
        started = f"until pgrep -x systemd --parent {pid}; do kill -0 {pid}; sleep 0.1; done"
        subprocess.run(["bash", "-ec", started], check=True, timeout=60)
        host = Host(pid)
        host.until("systemctl is-active basic.target")
        yield host
        host.run("systemctl stop quorate-worker; systemctl stop quorate-node")  # Frees their /tmp.


def test_a_restart_returns_when_the_node_is_ready(host):
    for verb in ("start", "restart"):
        said = host.run(f"systemctl {verb} quorate-node; curl -fsS http://127.0.0.1:5000/readyz")

        assert json.loads(said) == {"status": "ready"}


def test_the_first_node_of_a_cluster_starts_without_the_others(host):
    host.set("node", "QUORATE_CLUSTER=node1=127.0.0.1:7600,b=127.0.0.1:7601,c=127.0.0.1:7602")

    host.run("systemctl start quorate-node")

    assert host.show("node", "StatusText") == "not ready: no leader with a quorum is known"


def test_a_wrong_option_fails_the_start_for_good(host):
    host.set("node", "QUORATE_HTTP=nonsense")

    host.run("! systemctl start quorate-node")

    assert (host.show("node", "ActiveState"), host.show("node", "NRestarts")) == ("failed", "0")


def test_the_service_goes_on_after_sighup_but_a_drained_worker_ends(host):
    submit = "quorate submit noop --wait"
    host.run(f"systemctl start quorate-node quorate-worker; {submit}")

    host.run("systemctl kill --signal=HUP quorate-node quorate-worker")
    host.until("[ $(systemctl show --value -p NRestarts quorate-node) = 1 ]")
    host.run(f"systemctl start quorate-node; {submit}")
    workers = json.loads(host.run("curl -fsS http://127.0.0.1:5000/workers"))["workers"]
    host.run(f"quorate workers drain {workers[-1]['id']}")

    host.until("[ $(systemctl is-active quorate-worker) = inactive ]")
    assert host.show("worker", "NRestarts") == "0"


def test_backups_can_go_to_another_disk(host):
    host.set("node", "QUORATE_BACKUP_DIR=/mnt/backups")

    host.run("install -d -m 700 -o quorate /mnt/backups; systemctl start quorate-node")
    host.until("ls /mnt/backups/*.backup || grep 'backup failed' /var/log/quorate")

    assert host.run("ls /mnt/backups").endswith(".backup")


@pytest.mark.parametrize("processes", [1, 2])
def test_a_stop_waits_for_as_long_as_the_worker_may_drain(host, processes):
    host.set("worker", f"QUORATE_DRAIN_SECONDS=90\nQUORATE_WORKER_PROCESSES={processes}")
    task = host.run("systemctl start quorate-node quorate-worker; quorate submit sleep 45")
    read = f"curl -fsS http://127.0.0.1:5000/tasks/{task}"
    host.until(f"{read} | grep processing")

    host.run("systemctl stop quorate-worker")

    assert json.loads(host.run(read))["status"] == "completed"


def test_the_node_stops_after_the_worker_has_reported_its_result(host):
    task = host.run("systemctl start quorate-node quorate-worker; quorate submit sleep 8")
    read = f"curl -fsS http://127.0.0.1:5000/tasks/{task}"
    host.until(f"{read} | grep processing")

    host.run("systemctl stop quorate-worker quorate-node; systemctl start quorate-node")

    assert json.loads(host.run(read))["status"] == "completed"


def test_the_steps_of_the_manual_give_a_cluster_that_refuses_strangers(host):
    """One host stands for all three: its unit runs the first node, and a shell the others."""
    _user, secrets, install, start, look = pages.blocks("deploy.md#set-up-the-nodes")
    install_worker, start_worker = pages.blocks("deploy.md#set-up-the-workers")
    addresses = "for n in 1 2 3; do ip address add 10.0.0.$n/32 dev lo; done"
    others = """for n in 2 3; do
        env $(grep -v '^#' /etc/quorate/node.env) QUORATE_ID=node$n QUORATE_HTTP=10.0.0.$n:5000 \\
            quorate node --data /var/lib/node$n >> /var/log/quorate 2>&1 &
    done"""
    handler = "import quorate; greet = quorate.task('my_tasks.greet')(lambda name: f'Hi {name}')"
    steps = [
        f"mkdir /var/tmp/clone; cd /var/tmp/clone; ln -s {ROOT}/deploy; PATH=$PATH:/sbin:/usr/sbin",
        f'echo "{handler}" > /srv/quorate-worker/my_tasks.py',
        *(addresses, secrets, install, others, start, look.partition("journalctl")[0]),
        *(install_worker.partition("\n")[2], start_worker),  # The user exists.
    ]
    # The test's systemd has the units already, and no target that could enable them.
    script = "\n".join(steps).replace("enable --now", "start").replace("/opt/quorate/bin/", "")

    output = host.run(script)

    assert "Hi World" in output
    ask = "curl -s -o /dev/null -w '%{http_code} ' http://10.0.0.$n:5000/cluster/backup"
    assert host.run(f"for n in 1 2 3; do {ask}; done") == "401 401 401"
    assert host.run("stat -c %a /etc/quorate/worker.env /var/tmp/clone/tokens") == "600\n700"
