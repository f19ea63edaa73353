"""`quorate.types` names every answer, and the public methods return nothing untyped."""

import inspect
from dataclasses import is_dataclass
from typing import Any, get_args, get_origin, get_type_hints, is_typeddict

import pytest

import quorate
from quorate import types
from quorate.base.values import step_values
from quorate.base.values.new_task import Notify
from quorate.client.events import EventSource
from quorate.client.topics import Message, Subscription
from quorate.cluster.agreement import trouble
from quorate.cluster.replication import status
from quorate.cluster.state_machine import model
from quorate.cluster.state_machine.operations.records import OperationKind
from quorate.cluster.state_machine.schedules.records import CatchUp, Overlap
from quorate.gateway.access.roles import Role
from quorate.gateway.resources.catalogue import CALLS
from quorate.gateway.schema.responses import name_of

PUBLIC = (
    quorate.Client, quorate.BlockingClient, quorate.Handle, quorate.BlockingHandle,
    quorate.Bucket, quorate.BlockingBucket, Subscription, EventSource,
)  # fmt: skip
# `call`, and the methods that return the user's own data, or a handle with its type.
UNTYPED_METHODS = {"call", "data", "result", "output", "step", "submit", "handle", "map"}
USERS_FIELDS = {
    "data", "result", "value", "progress", "last_progress", "checkpoint", "attributes",
    "task",  # The submission of a schedule.
    "details",  # The request in an audit record.
}  # fmt: skip


def return_types(owner):
    """The return type of each public method, by its name."""
    found = {}
    for name, member in inspect.getmembers(owner):
        if not name.startswith("_") or name in ("__aiter__", "__anext__"):
            function = inspect.unwrap(getattr(member, "fget", member))
            if inspect.isfunction(function):
                found[name] = eval(function.__annotations__["return"], function.__globals__)  # noqa: S307 - Arguments name types that only type checkers import.
    return found


def untyped_places(hint, place):
    """The names of the fields in *hint* that have no type, or *place* if it has none itself."""
    if hint in (Any, object, dict, list):
        return {place}
    if is_typeddict(hint) or is_dataclass(hint) or hint is Message:
        parts = get_type_hints(hint).items()
    else:
        parts = [(place, each) for each in get_args(hint) if get_origin(hint)]
    return {each for name, part in parts for each in untyped_places(part, name)}


@pytest.mark.parametrize("owner", PUBLIC)
def test_only_call_and_the_users_data_are_untyped(owner):
    returned = return_types(owner)

    untyped = {
        f"{method}: {place}"
        for method, hint in returned.items()
        for place in untyped_places(hint, "the answer")
        if place not in USERS_FIELDS and method not in UNTYPED_METHODS
    }

    assert returned
    assert not untyped


def test_every_response_has_the_name_that_the_openapi_document_gives_it():
    responses = {name_of(route.response): route.response for route in CALLS.values()}

    assert responses == {name: getattr(types, name, None) for name in responses}


@pytest.mark.parametrize(
    ("literal", "values"),
    [
        (types.TaskStatus, model.TaskStatus),
        (types.WorkerStatus, model.WorkerStatus),
        (types.StepKind, step_values.StepKind),
        (types.StepStatus, step_values.StepStatus),
        (types.OperationKind, OperationKind),
        (types.Overlap, Overlap),
        (types.CatchUp, CatchUp),
        (types.NodeRole, status.Role),
        (types.TokenRole, Role),
        (types.TroubleKind, trouble.Kind),
        (types.Ending, Notify("").on),
    ],
)
def test_a_literal_has_the_values_that_nodes_use(literal, values):
    assert get_args(literal) == tuple(values)
