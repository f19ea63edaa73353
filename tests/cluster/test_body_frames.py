"""The live list and the bodies at the end of a snapshot."""

import pytest

from quorate.base.backups import body_frames
from quorate.base.errors import StorageDamaged
from quorate.base.values.payloads import Stored, digest_of
from quorate.cluster.bodies.pack import References


def body(number, size):
    content = bytes([number % 256]) * size
    return Stored(number, size, digest_of(content)), content


def test_nothing_needs_no_frames():
    assert [*body_frames.pack_live_list([]), *body_frames.pack_bodies([])] == []


def test_a_long_live_list_is_split():
    live = [body(number, 1)[0] for number in range(body_frames.REFERENCES_MAX + 1)]

    frames = list(body_frames.pack_live_list(live))

    assert list(map(body_frames.is_live_list, frames)) == [True, True]
    assert list(References(b"".join(each[body_frames.PREFIX_BYTES :] for each in frames))) == live


def test_a_large_body_gets_a_frame_of_its_own():
    bodies = [body(1, 600), body(2, 600), body(3, 1 << 20), body(4, 600)]

    frames = list(body_frames.pack_bodies(bodies))

    assert all(map(body_frames.is_bodies, frames))
    assert list(map(body_frames.unpack_bodies, frames)) == [bodies[:2], bodies[2:3], bodies[3:]]


@pytest.mark.parametrize(("kept", "added"), [(10, b""), (-1, b""), (-1, b"x")])
def test_a_damaged_body_is_refused(kept, added):
    (frame,) = body_frames.pack_bodies([body(1, 600)])

    with pytest.raises(StorageDamaged):
        body_frames.unpack_bodies(frame[:kept] + added)
