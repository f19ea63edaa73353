"""`send` starts a unique task, and a real worker reports which messages its handler has read."""

import pytest

from quorate import BlockingClient, Client, InvalidRequest, Signal, Submission
from tests import chat_handlers
from tests.chat_handlers import deaf, once, once_in_process, once_on_thread

message = Signal[int]("message")


@pytest.fixture
def client(quorate_cluster):
    with BlockingClient(quorate_cluster.url) as client:
        yield client


def chain(client, task_id):
    while task_id is not None:
        task = client.handle(task_id).ended(timeout=60)
        yield task
        task_id = task.get("next_task_id")


@pytest.mark.slow
@pytest.mark.parametrize("handler", [once, once_on_thread, once_in_process], ids=lambda e: e.name)
def test_each_task_reads_one_message_and_hands_the_others_over(quorate_cluster, client, handler):
    first, *_ = [handler.inbox().send(message, number) for number in range(3)]

    quorate_cluster.serve(chat_handlers)

    tasks = list(chain(client, first.id))
    assert [each["result"] for each in tasks] == [0, 1, 2]
    assert [each["origin"] for each in tasks] == [None, tasks[0]["id"], tasks[1]["id"]]


@pytest.mark.slow
def test_a_handler_that_reads_nothing_ends_with_a_warning(quorate_cluster, client):
    quorate_cluster.serve(deaf)

    _, last = chain(client, deaf.inbox().send("message").id)

    assert last["warnings"][0].startswith("no task will read 1 of the messages")


@pytest.mark.usefixtures("quorate_cluster")
async def test_each_kind_of_sender_reaches_the_same_task():
    async with Client() as other:
        handles = [
            await other.send(once.submission(), message, 0),
            await once.inbox().asend(message, 1),
            await other.send(Submission(once.name), "message", 2, id="same"),
            await other.send(once.submission(), message, 3, id="same"),
        ]
        steps = await other.steps(handles[0].id)

    assert [(each.id, each.is_duplicate) for each in handles] == [
        (handles[0].id, number > 0) for number in range(4)
    ]

    assert [(each["result"], each["message"]) for each in steps] == [(n, True) for n in range(3)]


def test_an_id_counts_only_among_equal_tasks(client):
    tasks = [Submission("t", 1), Submission("t", 2), Submission("t", 1, queue="other")]
    tasks.append(Submission("t", 1, tenant="acme"))

    assert not any(client.send(each, "message", id="1").is_duplicate for each in tasks)


@pytest.mark.parametrize(
    ("task", "data", "error", "text"),
    [
        (once, 1, TypeError, r"needs a submission, such as handler\.submission"),
        (once.submission(), "much", TypeError, "the data of the signal 'message' must be"),
        (Submission("t", object()), 1, TypeError, "cannot be sent"),
        (Submission("t", unique="waiting"), 1, InvalidRequest, 'task.unique.*must be "unfinished"'),
        (Submission("t", idempotency_key="k"), 1, InvalidRequest, "task.idempotency_key.*cannot"),
        (Submission("t", priority=99), 1, InvalidRequest, "task.priority"),
    ],
)
def test_a_mistake_is_named_and_starts_no_task(client, task, data, error, text):
    with pytest.raises(error, match=text):
        client.send(task, message, data)

    assert list(client.tasks()) == []
