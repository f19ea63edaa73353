"""For which messages a stored revocation holds."""

import pytest

from quorate.celery.address import parse_address
from quorate.celery.link import Link
from quorate.celery.messages import SENT, Envelope
from quorate.celery.revocations import Revocations
from quorate.protocol.wire.ids import uuid7, wall_ms

pytestmark = pytest.mark.slow


@pytest.mark.parametrize(("minutes", "is_revoked"), [(-1, True), (179, True), (181, False)])
def test_an_id_can_be_used_again_three_hours_after_its_revocation(
    quorate_cluster, minutes, is_revoked
):
    """So long does a worker of Celery remember it."""
    link = Link(parse_address(quorate_cluster.url.replace("http:", "quorate:")))
    sent = {SENT: uuid7(wall_ms() + minutes * 60_000, 0)}
    envelope = Envelope("", "application/json", "utf-8", {"id": "report"}, sent)

    link.run(Revocations(link).keep, ["report"])
    found = link.run(Revocations(link).find, [envelope])
    link.run(link.client.close)

    assert found == [is_revoked]
