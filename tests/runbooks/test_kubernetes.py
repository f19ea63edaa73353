"""The runbooks of `kubernetes.md` lose nothing on a nearly full cluster.

`helm` and `kubectl` are scripts that do to the site's hosts what Kubernetes would do to the pods.
The chart itself is tested by `tests/docker/test_kubernetes_pods.py` and `tests/deploy`.
"""

import re

import pytest

pytestmark = [pytest.mark.faults, pytest.mark.timeout(400)]

# The pod quorate-0 is host 1. A claim that is deleted goes when its pod has stopped.
KUBECTL = r"""
[ "$1" = -n ] && shift 2
host() { echo $((${1##*-} + 1)); }
wipe() { rm -r "node$1/quorate" "claim$1"; }
case "$1 $2" in
    exec*) shift 3; exec "$@";;
    "delete pvc") for claim in $(echo "$@" | grep -o 'data-quorate-[0-9]'); do
        touch "claim$(host "$claim")"; done;;
    "delete pod") export SITE_HOST=$(host "$3")
        systemctl stop; wipe "$SITE_HOST"; systemctl start;;
esac
"""
HELM = r"""
case "$*" in
    *replicas=5) for n in 4 5; do SITE_HOST=$n systemctl start; done;;
    *replicas=3) for n in 4 5; do SITE_HOST=$n systemctl stop; done;;
    *image=*) quorate cluster roll --restart 'ssh {host} systemctl restart';;
esac
"""


@pytest.fixture
def run(site):
    for name, text in (("kubectl", KUBECTL), ("helm", HELM)):
        (site.folder / "bin" / name).write_text(f"#!/bin/sh -e\n{text}")
        (site.folder / "bin" / name).chmod(0o755)

    async def run(script):
        script = re.sub(
            r"quorate-(\d)\.quorate-nodes", lambda pod: f"10.0.0.{int(pod[1]) + 1}", script
        )
        script = re.sub(
            r"(add|remove) quorate-(\d)", lambda m: f"{m[1]} node{int(m[2]) + 1}", script
        )
        await site.run(script, seconds=240)

    return run


async def test_the_cluster_grows_to_five_nodes_and_shrinks_again(site, tasks, runbook, run):
    book = runbook("kubernetes.md#change-the-number-of-nodes")
    for number in (4, 5):
        site.add_host(number)

    await run(book.script("replicas=5"))
    await tasks.check()
    assert len((await site.settled())["members"]) == 5
    await run(book.script("replicas=3"))

    await tasks.check()
    assert len((await site.settled())["members"]) == 3


async def test_a_pod_gets_a_new_disk(site, tasks, runbook, run):
    book = runbook("kubernetes.md#when-something-fails")
    before = (site.hosts[1].data / "identity").read_bytes()

    await run(book.script("delete node"))
    await run(book.script("delete pvc"))

    await tasks.check()
    assert (site.hosts[1].data / "identity").read_bytes() != before


async def test_the_pods_are_upgraded(tasks, runbook, run):
    book = runbook("kubernetes.md#upgrade")

    for script in sorted(book.unused):
        book.unused.remove(script)
        await run(script)

    await tasks.check()
