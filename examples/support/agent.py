"""A shop's support agent, and the workflow of a chat with it.

Set SUPPORT_MODEL to use a real model, such as `openai-chat:gpt-5`. The default needs no account.
"""

import os
from dataclasses import dataclass
from datetime import timedelta

from pydantic_ai import Agent, AgentRunError, ModelMessagesTypeAdapter

from examples.support import scripted
from quorate import Context, Signal, task
from quorate.pydantic_ai import Output, QuorateDurability, shortened, task_tool

ORDERS = {7: "a bicycle bell for 12 euros", 8: "a saddle for 45 euros"}
TURNS_PER_RESTART = 20
HISTORY_BYTES_MAX = 100_000  # Keep it below the number of tokens in your model's context window.

message = Signal[str]("message")


@dataclass
class Question:
    """What the customer has written. It is output too, so a page can show the whole chat."""

    question: str


def look_up(order: int) -> str:
    """Say what an order contains."""
    return ORDERS.get(order, "unknown")


@task("support.refund", queue="payments")
def refund(context: Context, order: int) -> str:
    """Pay the price of an order back."""
    # A real handler gives the bank its task's id as an idempotency key.
    return f"receipt {context.task_id[-6:]} for order {order}"


agent = Agent(
    os.environ.get("SUPPORT_MODEL") or scripted.model,
    name="support",
    instructions="You help the customers of a bicycle shop. Look an order up before you refund it.",
    tools=[look_up, task_tool(refund, requires_approval=True)],
    capabilities=[QuorateDurability(approval_timeout=timedelta(days=2))],
)


@task("support.chat", output=Question | Output, checkpoint=bytes)
async def chat(context: Context, visitor: str) -> None:  # noqa: ARG001 - Messages find the chat by it.
    """Answer each message, until the customer has been silent for a day."""
    history = ModelMessagesTypeAdapter.validate_json(context.last_checkpoint or b"[]")
    for _ in range(TURNS_PER_RESTART):
        try:
            text = await context.signal(message, timeout=timedelta(days=1))
        except TimeoutError:
            return
        except ValueError:  # The message is no text.
            continue
        context.emit(Question(text))
        history = shortened(history, bytes_max=HISTORY_BYTES_MAX)
        try:
            history = (await agent.run(text, message_history=history)).all_messages()
        except AgentRunError:
            context.emit("Sorry, I could not answer that.")
    # This keeps the replays short. Unread messages stay.
    context.restart(ModelMessagesTypeAdapter.dump_json(shortened(history)))
