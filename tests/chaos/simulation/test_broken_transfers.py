"""A node catches up over links that break every few seconds, while writes go on."""

import random
from collections import Counter
from contextlib import closing

import pytest

from quorate.chaos.simulation.hosts.network import Link
from tests.chaos.simulation.stage import Stage


@pytest.mark.timeout(600)
@pytest.mark.parametrize("source", ["log", "snapshot", "packs"])
@pytest.mark.parametrize(
    ("count", "size", "seconds"),
    [
        pytest.param(3, 1_200_000, 2, id="no task fits a connection"),
        pytest.param(100, 100_000, 3, marks=pytest.mark.long, id="many tasks"),
    ],
)
def test_a_new_disk_gets_its_data_at_most_twice(source, count, size, seconds):
    with closing(Stage()) as stage:
        for node in stage.nodes:
            node.configure(pack_bytes=1_000_000 if source == "packs" else 1 << 30)
        leader, dice = stage.form(), random.Random(0)
        behind, network = stage.others(leader)[0], stage.cluster.network
        behind.kill()
        behind.host.disk.wipe()
        for number in range(count):
            stage.submit(leader, f"{number}", payload=dice.randbytes(size))
            stage.run(0.05)
        recent = stage.submit(leader, "last")
        stage.run(1)
        received = Counter()
        network.observe = lambda _from, to, _at, content: received.update({to: len(content)})
        stage.cluster.change_links(behind, Link((0.01, 0.01), 500_000))
        deadline = stage.world.now + 2 * count * size / 500_000

        while behind.replica is None or not stage.has(behind, [recent]):
            assert stage.world.now < deadline, f"not ready after {received[behind.name]:,} bytes"
            if source != "log":  # The leader must not drop what the absent node will need next.
                stage.take_snapshot(leader)
            behind.start()
            recent = stage.submit_each(leader, f"at {stage.world.now}", 4, every=seconds / 4)[0]
            for other in stage.others(behind):
                stage.do("reset", behind.name, other.name)
            stage.run(0.1)

        assert received[behind.name] < 2 * count * size
        stage.settle()
        stage.judge.compare_states()
        assert all(fate.is_acknowledged for fate in stage.fates)
        assert not stage.judge.violations
