"""One handler of each kind that raises `Retry` in its first runs. Processes import them."""

from quorate import Context, Limit, Retry, task

crm = Limit("crm", concurrency=5, per="tenant")


def call_crm() -> None:
    raise ConnectionError("429")


def choose(context: Context, runs: int, choice: dict) -> list:
    if context.deliveries <= runs:
        try:
            call_crm()
        except ConnectionError as error:
            raise Retry(**choice) from error
    context.raise_if_cancelled()
    counts = [context.attempt, context.deliveries, context.max_attempts]
    return [*counts, context.is_last_attempt, context.tenant, context.key]


@task
async def on_loop(context: Context, runs: int, choice: dict) -> list:
    return choose(context, runs, choice)


@task
def on_thread(context: Context, runs: int, choice: dict) -> list:
    return choose(context, runs, choice)


@task(process=True)
def in_process(context: Context, runs: int, choice: dict) -> list:
    return choose(context, runs, choice)
