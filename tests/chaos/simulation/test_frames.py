"""The simulation must see the size of a frame that goes in parts, or it would allow any size."""

from quorate.chaos.simulation.hosts.frames import FrameSizes
from quorate.cluster.transport.pacing import Pacer
from quorate.cluster.transport.wire import Channel, pack_frame


def test_each_frame_is_measured_whole():
    frames = [pack_frame(Channel.REPLICA, bytes(size)) for size in (10, 3 << 20, 5, 1 << 20)]
    writes = []
    pacer = Pacer(writes.append, lambda: 0.0)

    for frame in frames:
        pacer.send(frame)
    pacer.flush()

    assert max(map(len, writes)) < 1 << 20
    assert list(dict.fromkeys(map(FrameSizes().of, writes))) == list(map(len, frames))
