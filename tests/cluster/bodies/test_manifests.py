"""The index of manifests says which bodies archived tasks need, with few reads."""

from quorate.base.values.payloads import Stored, digest_of
from quorate.cluster.bodies.manifests import ManifestIndex
from quorate.cluster.bodies.pack import References
from quorate.cluster.state_machine.packing import Manifest, ranges_of

BODIES = [Stored(number, 1, digest_of(b"x")) for number in range(0, 8_000, 10)]  # Two ranges.
CONTENT = References.of(BODIES).raw
MANIFEST = Manifest(Stored(9_000, len(CONTENT), digest_of(CONTENT)), ranges_of(BODIES))


def test_neighbouring_packs_share_one_read_of_a_manifest():
    index, reads = ManifestIndex([MANIFEST]), []

    def read(stored):
        reads.append(stored)
        return CONTENT

    answers = [index.between(first, first + 99, read) for first in range(0, 8_000, 100)]

    assert answers == [(BODIES[at : at + 10], True) for at in range(0, 800, 10)]
    assert len(reads) == 3  # For each range, and for the pack that lies in both.


def test_an_unreadable_manifest_is_read_again():
    index = ManifestIndex([MANIFEST])

    answers = [index.between(0, 9, contents.get) for contents in ({}, {}, {MANIFEST.body: CONTENT})]

    assert answers == [([], False), ([], False), (BODIES[:1], True)]
