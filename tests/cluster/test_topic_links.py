"""What subscribers learn of the links between nodes."""

from quorate.cluster.topics.buffer import Message
from tests.waiting import wait_until


async def test_a_link_that_is_back_gives_a_gap_after_which_nothing_is_lost(cluster):
    nodes = await cluster(2)
    buffer = nodes.replicas["node2"].topics.buffer
    before = buffer.end
    await nodes.stop("node1")
    broken = (await wait_until(lambda: buffer.end > before and buffer.page("", before))).next

    back = await nodes.start("node1")
    after_gap = await buffer.wait("", broken, 10)
    back.topics.publish(message := Message("after", b"1"))

    assert buffer.page("", after_gap).follows_gap
    assert await wait_until(lambda: buffer.page("", after_gap).messages) == [message]
