"""The error for a value that cannot be sent names the task and the argument."""

import asyncio

import pytest

from quorate import BlockingClient, Client, Submission, task
from quorate.client.outbox.rows import new_row


class Order:
    pass


@task("one")
def one(order: int) -> None: ...


@task("two")
def two(count: int, orders: list) -> None: ...


@pytest.mark.usefixtures("quorate_cluster")
@pytest.mark.parametrize(
    "send",
    [
        lambda: one.submit(Order()),
        lambda: asyncio.run(one.asubmit(Order())),
        lambda: BlockingClient().submit_many([two.submission(1, []), one.submission(Order())]),
        lambda: new_row(one.submission(Order()), Client()),
    ],
)
def test_each_way_to_submit_names_them(send):
    with pytest.raises(TypeError, match=r"^one: order cannot be sent: 'Order' objects cannot"):
        send()


@pytest.mark.parametrize(
    ("submission", "named"),
    [(two.submission(1, [Order()]), "two: orders"), (Submission("raw", Order()), "raw: data")],
)
def test_a_value_is_found_in_any_argument(submission, named):
    with pytest.raises(TypeError, match=f"^{named} cannot be sent"):
        submission.to_json()
