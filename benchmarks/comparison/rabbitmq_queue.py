"""Client for a RabbitMQ quorum queue, with persistent messages and publisher confirms.

Running this file as a script starts a worker.
"""

from __future__ import annotations

import asyncio
import sys
from typing import Any

import aio_pika
import pika
from comparison import task_log
from comparison.processes import HOST
from comparison.queues import BaseQueue

NAME = "tasks"
PREFETCH = 100
PERSISTENT = 2  # The delivery mode.


class Queue(BaseQueue):
    """The first node declares the queue, and so becomes its leader.

    Both client libraries are used: pika is faster, but its blocking client waits for only one
    publisher confirm at a time, so concurrent submissions use aio-pika.
    """

    async def open(self) -> str:
        self._blocking = _connect(self.ports[0])
        self._unconfirmed = self._blocking.channel()
        self._confirmed = self._blocking.channel()
        self._confirmed.confirm_delivery()
        self._confirmed.queue_declare(NAME, durable=True, arguments={"x-queue-type": "quorum"})
        self._connection = await aio_pika.connect(f"amqp://{HOST}:{self.ports[0]}/")
        self._exchange = (await self._connection.channel(publisher_confirms=True)).default_exchange
        version = self._connection.transport.connection.server_properties["version"]
        return f"RabbitMQ {version}, quorum queue"

    async def close(self) -> None:
        # Delete the queue, because the next round reuses these nodes.
        self._confirmed.queue_delete(NAME)
        self._blocking.close()
        await self._connection.close()

    async def submit(self, number: int) -> None:
        body = task_log.message(number, self.data)
        message = aio_pika.Message(body, delivery_mode=PERSISTENT, headers=self.headers(number))
        await self._exchange.publish(message, NAME)

    async def submit_alone(self, number: int) -> None:
        self._publish(self._confirmed, number)

    async def fill(self, numbers: range) -> None:
        expected = self._length() + len(numbers)
        for number in numbers:
            self._publish(self._unconfirmed, number)
        while self._length() < expected:
            await asyncio.sleep(0.002)

    async def purge(self) -> None:
        self._confirmed.queue_purge(NAME)

    def worker_command(self, number: int, _workload: str) -> list[object]:
        return [sys.executable, "-m", __name__, self.ports[number]]

    def _publish(self, channel: Any, number: int) -> None:
        properties = pika.BasicProperties(delivery_mode=PERSISTENT, headers=self.headers(number))
        channel.basic_publish("", NAME, task_log.message(number, self.data), properties)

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
