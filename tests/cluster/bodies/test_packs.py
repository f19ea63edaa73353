"""Packs in a real directory give back what was written, or nothing."""

import tracemalloc

import pytest

from quorate.base.backups.body_frames import pack_reference
from quorate.base.values.payloads import Stored, digest_of
from quorate.cluster.bodies.pack import References
from quorate.cluster.bodies.packs import PackReader, Packs
from quorate.cluster.raft.storage import Directory


@pytest.fixture
def packs(tmp_path):
    storage = Directory(tmp_path)
    yield Packs(storage)
    storage.close()


def bodies(*numbers, text=b"body"):
    contents = {number: b"%s %d" % (text, number) for number in numbers}
    return {Stored(n, len(each), digest_of(each)): each for n, each in contents.items()}


def listed(*numbers):
    return References(b"".join(map(pack_reference, bodies(*numbers))))


def test_bodies_are_found_in_packs_whose_ranges_overlap(packs):
    packs.write(bodies(5, 1))
    packs.write(bodies(1, 3, 5))

    assert PackReader(packs.storage).read(bodies(1, 2, 3, 5)) == bodies(1, 3, 5)
    assert list(packs.lacking(listed(1, 2, 3, 6))) == list(bodies(2, 6))


def test_another_body_with_the_same_number_does_not_count(packs):
    packs.write(bodies(1, text=b"lost"))

    assert (packs.read(bodies(1)), len(packs.lacking(listed(1))), packs.damaged) == ({}, 1, set())


def test_every_flipped_byte_and_every_cut_is_noticed(packs, tmp_path):
    written = bodies(1, 2)
    path = tmp_path / packs.write(written).name
    whole = path.read_bytes()
    for at in range(len(whole)):
        for damaged in (whole[:at], whole[:at] + bytes([whole[at] ^ 1]) + whole[at + 1 :]):
            path.write_bytes(damaged)
            reader = PackReader(packs.storage)

            found = reader.contents(reader.all[0])
            assert found.items() == reader.read(written).items() <= written.items()
            assert found or len(damaged) < len(whole)
            assert len(reader.damaged) == 1


def test_a_rewrite_keeps_a_pack_whose_live_body_cannot_be_read(packs, tmp_path):
    old = packs.write(bodies(1, 2, 3))
    path = tmp_path / old.name
    path.write_bytes(path.read_bytes().replace(b"body 3", b"body ?"))

    packs.rewrite([(old, list(bodies(2, 3)))])

    assert (packs.read(bodies(1, 2, 3)), path.exists()) == (bodies(1, 2), True)


def test_a_rewrite_holds_no_dead_bodies_in_memory(packs):
    text = bytes(100_000)
    old, live = packs.write(bodies(*range(80), text=text)), bodies(7, text=text)

    tracemalloc.start()
    packs.rewrite([(old, list(live))])
    _, peak = tracemalloc.get_traced_memory()
    tracemalloc.stop()

    assert [packs.contents(pack) for pack in packs.all] == [live]
    assert peak < old.size / 2


def test_a_rewrite_does_not_delete_its_own_result(packs):
    old = [(packs.write(each), list(each)) for each in (bodies(1, 2), bodies(2))]

    packs.rewrite(old)

    assert PackReader(packs.storage).read(bodies(1, 2)) == bodies(1, 2)


def test_a_late_check_of_a_cut_pack_does_not_condemn_the_file_that_has_replaced_it(packs, tmp_path):
    path = tmp_path / packs.write(bodies(1)).name
    path.write_bytes(path.read_bytes()[:-1])
    restarted = Packs(packs.storage)
    (cut,) = restarted.all
    restarted.write(bodies(1))

    restarted.check(cut)
    assert not restarted.damaged
    restarted.remove(cut)
    assert PackReader(packs.storage).read(bodies(1)) == bodies(1)
