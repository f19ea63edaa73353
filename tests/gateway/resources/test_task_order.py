"""A list of tasks can begin with the oldest task, or with the latest failure."""

import pytest

from quorate import BlockingClient


@pytest.mark.parametrize(
    ("query", "expected"),
    [
        ({}, [3, 2, 1, 0]),
        ({"sort": "oldest"}, [0, 1, 2, 3]),
        ({"sort": "last_failed"}, [1, 0, 2]),
        ({"sort": "last_failed", "error_group": "even"}, [0, 2]),
        ({"sort": "last_failed", "status": "pending"}, []),
    ],
)
def test_the_pages_follow_the_order(quorate_cluster, query, expected):
    with BlockingClient(quorate_cluster.url) as client:
        for number in range(4):
            client.submit("t", number, max_attempts=1)
        leases = client.lease(client.register(slots=3)["worker_id"], slots=3)
        for number in (2, 0, 1):
            lease = leases[number]
            client.fail(lease["id"], lease["lease_token"], "odd" if number % 2 else "even")

        found, page = [], {"next": None}
        while not found or page["next"]:
            page = client.tasks_page(limit=1, cursor=page["next"], **query)
            found.append([each["data"] for each in page["tasks"]])

    assert [number for each in found for number in each] == expected
