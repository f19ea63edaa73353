"""Makes the agents of Pydantic AI durable: each call of a model or a tool is a step.

The rest of Quorate does not import this package. It overrides only public names of Pydantic AI.
"""

from quorate.pydantic_ai.approvals import Approval, Output
from quorate.pydantic_ai.capability import QuorateDurability
from quorate.pydantic_ai.history import shortened
from quorate.pydantic_ai.tools import task_tool

__all__ = ["Approval", "Output", "QuorateDurability", "shortened", "task_tool"]
