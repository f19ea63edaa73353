"""Client for a RabbitMQ quorum queue, with persistent messages and publisher confirms.

Running this file as a script starts a worker.
"""

from __future__ import annotations

import asyncio
import sys
from collections.abc import Sequence
from typing import Any

import aio_pika
import pika
from comparison import task_log
from comparison.processes import HOST

NAME = "tasks"
PREFETCH = 100
PERSISTENT = pika.BasicProperties(delivery_mode=2)


class Queue:
    """Implements `workloads.Queue`. The first node declares the queue, and so becomes its leader.

    Both client libraries are used: pika is faster, but its blocking client waits for only one
    publisher confirm at a time, so concurrent submissions use aio-pika.
    """

    def __init__(self, ports: Sequence[int]) -> None:
        self._ports = ports

    async def open(self) -> None:
        self._blocking = _connect(self._ports[0])
        self._unconfirmed = self._blocking.channel()
        self._confirmed = self._blocking.channel()
        self._confirmed.confirm_delivery()
        self._confirmed.queue_declare(NAME, durable=True, arguments={"x-queue-type": "quorum"})
        self._connection = await aio_pika.connect(f"amqp://{HOST}:{self._ports[0]}/")
        self._exchange = (await self._connection.channel(publisher_confirms=True)).default_exchange

    async def close(self) -> None:
        # Delete the queue, because the next round reuses these nodes.
        self._confirmed.queue_delete(NAME)
        self._blocking.close()
        await self._connection.close()

    async def submit(self, number: int) -> None:
        message = aio_pika.Message(task_log.message(number), delivery_mode=2)
        await self._exchange.publish(message, NAME)

    async def submit_alone(self, number: int) -> None:
        self._confirmed.basic_publish("", NAME, task_log.message(number), PERSISTENT)

    async def submit_batch(self, numbers: range) -> None:
        await asyncio.gather(*map(self.submit, numbers))

    async def fill(self, numbers: range) -> None:
        expected = self._length() + len(numbers)
        for number in numbers:
            self._unconfirmed.basic_publish("", NAME, task_log.message(number), PERSISTENT)
        while self._length() < expected:
            await asyncio.sleep(0.002)

    async def purge(self) -> None:
        self._confirmed.queue_purge(NAME)

    def worker_command(self, number: int, _workload: str) -> list[object]:
        return [sys.executable, "-m", __name__, self._ports[number]]

    def _length(self) -> int:
        return self._unconfirmed.queue_declare(NAME, passive=True).method.message_count


def work(port: int) -> None:
    def run(channel: Any, delivery: Any, _properties: object, content: bytes) -> None:
        task_log.run_message(content)
        channel.basic_ack(delivery.delivery_tag)

    channel = _connect(port).channel()
    channel.basic_qos(prefetch_count=PREFETCH)
    channel.basic_consume(NAME, run)
    channel.start_consuming()


def _connect(port: int) -> pika.BlockingConnection:
    return pika.BlockingConnection(pika.ConnectionParameters(HOST, port, heartbeat=0))


if __name__ == "__main__":
    work(int(sys.argv[1]))
