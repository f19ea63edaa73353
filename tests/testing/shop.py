"""A small application whose handlers have a resource and middleware, and submit tasks."""

from quorate import BlockingClient, Context, configure, middleware, resource, task

opened = []
seen = []


@resource
def mailer():
    opened.append("mailer")
    yield "the real mailer"


@middleware
def watch(context):
    seen.append(context.type)
    yield


@task
def welcome(context: Context, address: str) -> str:
    return f"{address} by {context.get(mailer)}"


@task(process=True, max_attempts=1)
def in_process(production_url: str) -> None:
    configure(production_url)
    welcome.submit("from a process")
    raise ValueError("after submitting")


@task
def with_own_client(url: str) -> None:
    with BlockingClient(url) as client:
        client.submit_many([welcome.submission("from a client")])


@task(max_attempts=1)
def hand_on() -> None:
    welcome.submit("ann")


@task(max_attempts=1)
async def hand_on_from_loop() -> None:
    await welcome.asubmit("bob")


@task(process=True, max_attempts=1)
def hand_on_from_process() -> None:
    welcome.submit("cy")


HANDING_ON = (hand_on, hand_on_from_loop, hand_on_from_process)
