"""Handlers that emit values in and between their steps."""

from quorate import Context, task


def answer(context: Context, turn: int, conversation: str) -> int:
    context.emit(f"{turn}a")
    if turn == 50 and context.attempt == 1:
        context.emit("cut off")
        raise ConnectionError
    context.emit(f"{turn}b")
    return len(conversation)


@task("streaming.agent", backoff={"initial": 600})
def agent(context: Context) -> None:
    conversation = "x" * 800_000
    context.emit("hello")
    try:
        for turn in range(100):
            context.step("answer", answer, context, turn, conversation).result()
        context.signal("done").result()
    finally:
        context.emit("bye")
