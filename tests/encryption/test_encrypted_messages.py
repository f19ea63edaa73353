"""Encrypted messages find the task with the same encrypted arguments, and survive a hand-over."""

import pytest

from quorate import Context, Encrypted, RequestRefused, Signal, Submission, task

pytestmark = pytest.mark.slow

said = Signal[Encrypted[str]]("said")


@task("confide")
async def confide(context: Context, who: Encrypted[str]) -> bool:
    return (who, await context.signal(said)) == ("mr-secret", "a-secret")


def test_the_next_task_decrypts_its_data_and_its_message(quorate_cluster, client):
    first, second = (confide.inbox("mr-secret").send(said, "a-secret") for _ in range(2))

    quorate_cluster.serve(confide)

    following = client.handle(first.ended(timeout=60)["next_task_id"])
    assert (second.id, first.result(), following.result(timeout=60)) == (first.id, True, True)
    assert "secret" not in str([client.task(following.id), client.steps(following.id)])


def test_a_task_in_clear_is_refused_if_its_type_requires_encryption(client):
    client.call("set_encryption_rule", {"type": "confide", "clear": []})

    with pytest.raises(RequestRefused, match="not_encrypted"):
        client.send(Submission("confide", "mr-secret"), "said")
