"""The task for Dramatiq. With Django, django-dramatiq manages the connections."""

import os

import dramatiq
from dramatiq.brokers.redis import RedisBroker
from dramatiq.results import Results
from dramatiq.results.backends import RedisBackend
from real_work.work import USES_DJANGO, work

broker = RedisBroker(url=os.environ["REDIS_URL"])
dramatiq.set_broker(broker)
if USES_DJANGO:
    from django_dramatiq.middleware import DbConnectionsMiddleware

    broker.add_middleware(DbConnectionsMiddleware())
if os.environ["STORES_RESULTS"]:
    broker.add_middleware(Results(backend=RedisBackend(client=broker.client), store_results=True))
    run = dramatiq.actor(work, actor_name="run")
else:

    @dramatiq.actor
    def run(item: str) -> None:  # Dramatiq would warn of each result that it drops.
        work(item)
