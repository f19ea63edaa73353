"""Handlers, clients and handles cross to other processes."""

import multiprocessing
import pickle
from copy import deepcopy
from dataclasses import dataclass
from datetime import date

import pytest

from quorate import BlockingClient, Client, Encrypted, Limit, Signal, batch_task, task


@dataclass
class Square:
    area: int
    day: date


@task(limits=[Limit("cpu", concurrency=2)], progress=date)
def square(side: int) -> Square:
    return Square(side * side, date(2030, 1, 1))


@task
def hide(word: str) -> Encrypted[list[str]]:
    return [word]


@batch_task(size=2)
def lengths(texts: list[str]) -> list[int]:
    return [len(text) for text in texts]


def plain(number: int) -> int:
    return number


def copied(value):
    return pickle.loads(pickle.dumps(value))  # noqa: S301


def result_of(handle):
    return handle.result(60)


@pytest.mark.parametrize("handler", [square, hide, lengths])
def test_a_handler_is_pickled_by_its_name(handler):
    assert copied(handler) is deepcopy(handler) is handler


def test_a_copy_of_a_handler_keeps_its_options():
    other = copied(square.using(priority="high"))

    assert other.submission(2).body()["priority"] == "high"
    assert "priority" not in square.options


def test_a_handler_beside_its_function_is_pickled_by_value():
    assert copied(task("plain", queue="q")(plain)).submission(2).options == {"queue": "q"}


def test_submissions_and_signals_keep_their_types():
    form = {"area": 1, "day": "2030-01-01"}
    assert square.returns.read(form) == square(1)  # This caches the converters.

    assert copied(square.submission(2)).returns.read(form) == square(1)
    assert copied(hide.submission("a")).returns.is_encrypted
    assert repr(copied(Signal[date]("due"))) == "Signal[datetime.date]('due')"


@pytest.mark.slow
async def test_a_used_client_and_its_handle_are_pickled(quorate_cluster):
    quorate_cluster.serve(square)
    async with Client(quorate_cluster.url) as client:
        handle = await client.submit(square, 3)

        async with copied(client) as other:
            assert (await other.task(handle.id))["type"] == square.name
        assert await copied(handle) == square(3)


def test_handles_of_the_default_client_share_it_again(quorate_cluster):
    quorate_cluster.serve(square)
    handle = square.submit(2)

    assert copied(handle)._client is handle._client
    assert copied(handle).result(60) == square(2)


@pytest.mark.slow
def test_a_pool_takes_a_handler_and_a_handle(quorate_cluster):
    quorate_cluster.serve(square)
    context = multiprocessing.get_context("spawn")
    with BlockingClient(quorate_cluster.url) as client, context.Pool(1) as pool:
        assert pool.map(square, [2]) == [square(2)]
        assert pool.map(result_of, [client.submit(square, 3)]) == [square(3)]
