"""Tasks that do not use Celery's default strategy. A worker gets them with `-I strategies`."""

from celery import Task
from celery_batches import Batches
from jobs import app, is_first


def store_the_size(requests):
    for request in requests:
        is_first("batched")
        app.backend.mark_as_done(request.id, len(requests), request=request)


for size in (3, 1_200):
    options = {"name": f"jobs.batch_of_{size}", "flush_every": size, "flush_interval": 3_600}
    app.task(store_the_size, base=Batches, **options)


class WithoutRequest(Task):
    def Strategy(self, *_):  # noqa: N802 - Celery names it.
        def handle(message, *_):
            app.backend.mark_as_done(message.headers["id"], self.run())
            message.ack()

        return handle


@app.task(name="jobs.inline", base=WithoutRequest)
def inline():
    return "inline"
