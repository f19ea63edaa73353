"""Changes the settings of a request where they would not work in a workflow."""

from __future__ import annotations

from collections.abc import Iterator
from typing import Any

from pydantic_ai import ModelSettings
from pydantic_ai.models import Model, ModelRequestContext
from pydantic_ai.models.fallback import FallbackModel
from pydantic_ai.models.wrapper import WrapperModel

from quorate.pydantic_ai.runs import DurableAgentRun
from quorate.worker.context import Context
from quorate.worker.steps.adapters import has_own_loop


def move_timeout(request: ModelRequestContext, run: DurableAgentRun) -> None:
    """Apply `request_timeout` inside the step. Outside it, no replay would know that it fired."""
    if any(isinstance(model, FallbackModel) for model in _models_in(request.model)):
        run.request_seconds = None  # It has a clock for each of its models, inside the step.
        return
    settings: Any = {**(request.model_settings or {})}
    seconds = settings.get("request_timeout", (request.model.settings or {}).get("request_timeout"))
    if seconds is not None:
        request.model_settings = settings | {"request_timeout": None}
    if seconds is not None or request.attempt == 1:  # A later attempt keeps the first one's limit.
        run.request_seconds = seconds


def for_connection(model: Model) -> ModelSettings | None:
    """Keep a connection out of its client's pool, if its event loop ends with the run.

    A later run would send its request over that connection, and never get the response.
    """
    if (context := Context.current()) is None or not has_own_loop(context):
        return None
    # The clients of OpenAI, Anthropic and Groq have this. Others may reject the header.
    clients = (getattr(inner, "client", None) for inner in _models_in(model))
    is_supported = any(hasattr(client, "max_retries") for client in clients)
    return ModelSettings(extra_headers={"Connection": "close"}) if is_supported else None


def _models_in(model: Model) -> Iterator[Model]:
    yield model
    if isinstance(model, WrapperModel):
        yield from _models_in(model.wrapped)
    if isinstance(model, FallbackModel):
        for fallback in model.models:
            yield from _models_in(fallback)
