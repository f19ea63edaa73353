"""`/types`: the default options of task types, their applications, and required encryption."""

from __future__ import annotations

from collections.abc import Iterator
from dataclasses import replace
from functools import partial

from quorate.base.values.constants import CLEAR_PLACES_MAX
from quorate.base.values.new_task import Batching, TypeOptions
from quorate.cluster.state_machine.owners.declared_types import DeclareTypes, ListDeclaredTypes
from quorate.cluster.state_machine.scheduling.commands import SetTypeOptions
from quorate.cluster.state_machine.scheduling.queries import GetTypeOptions
from quorate.cluster.state_machine.tasks.required_encryption import (
    ListEncryptionRules,
    SetEncryptionRule,
)
from quorate.gateway.access.permits import current_caller, may_name
from quorate.gateway.access.roles import OPERATE, READ, Role
from quorate.gateway.routing.calls import Call
from quorate.gateway.routing.resource import ALL_QUEUES, Resource, fields_of
from quorate.gateway.schema.outcomes import read_headers, succeeded, write_headers
from quorate.gateway.schema.queries import READING, Reading
from quorate.gateway.schema.responses import Reply
from quorate.gateway.submitting.submissions import type_options_of
from quorate.protocol import types
from quorate.protocol.validation import field_types
from quorate.protocol.validation.field_types import number
from quorate.protocol.validation.fields import Field, FieldValues, Shape
from quorate.protocol.validation.task_options import OF_TYPE, OPTIONS_OF_TYPE, check_type
from quorate.protocol.wire.retry_safety import RetrySafety

resource = Resource("/types")
_post = partial(
    resource.route,
    "POST",
    roles=OPERATE,
    scope=ALL_QUEUES,
    retry=RetrySafety.ALWAYS,
    is_audited=True,
)

_check_options = field_types.object_of(check_type, OPTIONS_OF_TYPE.nested(), entries_max=1_000)

OPTIONS = Field(
    "options",
    _check_options,
    "Default options for each task type. `{}` removes those of a type. Other types keep theirs.",
    is_required=True,
)
DRY_RUN = Field("dry_run", field_types.boolean, "Only say what would change.", default=False)

APPLICATION = Field(
    "application",
    field_types.text(characters_max=255),
    "The application's name. Without it, nothing is recorded.",
)
TYPES = Field(
    "types",
    field_types.list_of(check_type, items_max=1_000),
    "The task types that the application declares.",
    is_required=True,
)
PRUNE = Field("prune", field_types.boolean, "Forget its other types.", default=False)

TYPE = Field("type", check_type, "The task type.", is_required=True)
PARAMETER = Field(
    "parameter",
    field_types.or_null(field_types.text(characters_max=255)),
    "The name of the handler's parameter, if it has only one.",
)
CLEAR = Field(
    "clear",
    field_types.or_null(
        field_types.list_of(field_types.text(characters_max=255), items_max=CLEAR_PLACES_MAX)
    ),
    "The places in the arguments that need no encryption, such as `customer.name`, `rows[].id` and"
    " `by_name.*.id`. Null removes the rule.",
    is_required=True,
)


@_post("/options", body=fields_of(Shape("OptionsOfTypes", OPTIONS, DRY_RUN)))
async def set_type_options(call: Call, body: FieldValues) -> Reply[types.TypeChanges]:
    """Replace the default options of task types. They apply when a submission omits an option."""
    service = call.service
    command = type_options_of(body[OPTIONS], service.defaults)
    stored = (await service.replica.read(GetTypeOptions(command.types))).value
    old = {entry.type: entry for entry in stored}
    new = {entry.type: entry for entry in command.options}
    differing = sorted(type_ for type_ in command.types if old.get(type_) != new.get(type_))
    changes: types.TypeChanges = {"changed": differing, "options": []}
    for type_ in differing:
        unset = TypeOptions(type_)
        changes["options"] += _differences(old.get(type_, unset), new.get(type_, unset))
    if body[DRY_RUN] or not differing:
        return Reply(changes)
    return Reply(changes, headers=write_headers(await service.propose(command)))


def _differences(old: TypeOptions, new: TypeOptions) -> Iterator[types.OptionChange]:
    formatters = {option.name: (option.attribute, option.show) for option in OF_TYPE}
    formatters |= {"batch": ("batch", _serialize_batching), "aliases": ("aliases", list)}
    for name, (attribute, show) in formatters.items():
        old_value, new_value = getattr(old, attribute), getattr(new, attribute)
        if old_value != new_value:
            before = None if old_value is None else show(old_value)
            after = None if new_value is None else show(new_value)
            yield {"type": new.type, "option": name, "old": before, "new": after}


def _serialize_batching(batch: Batching) -> object:
    return {"size": batch.size, "wait": number(batch.wait_ms), "per_tenant": batch.is_per_tenant}


@_post(
    "/applications",
    body=fields_of(Shape("DeclaredTypes", APPLICATION, TYPES, PRUNE, DRY_RUN)),
    problems=["cluster_full"],
)
async def declare_types(call: Call, body: FieldValues) -> Reply[types.SharedTypes]:
    """Record an application's task types, and list those that other applications have declared."""
    application, names = body.get(APPLICATION, None), set(body[TYPES])
    declared = (await call.service.replica.read(ListDeclaredTypes())).value
    shared = {
        other: sorted(names.intersection(their_types))
        for other, their_types in declared.items()
        if other != application and not names.isdisjoint(their_types)
    }
    if application is None or body[DRY_RUN]:
        return Reply({"shared": shared})
    committed = await call.service.propose(DeclareTypes(application, body[TYPES], body[PRUNE]))
    return Reply({"shared": shared}, headers=write_headers(committed))


@resource.get("/encryption", roles=READ, scope=ALL_QUEUES, query=READING)
async def list_encryption_rules(call: Call, reading: Reading) -> Reply[types.EncryptionRules]:
    """List the task types that require encryption."""
    result = await call.service.read(ListEncryptionRules(), reading)
    rules: list[types.EncryptionRule] = [
        {"type": type_, "parameter": parameter, "clear": list(clear)}
        for type_, parameter, clear in result.value
    ]
    return Reply({"rules": rules}, headers=read_headers(result, reading))


@_post(
    "/encryption",
    body=fields_of(Shape("NewEncryptionRule", TYPE, PARAMETER, CLEAR)),
    problems=["cluster_full"],
)
async def set_encryption_rule(call: Call, body: FieldValues) -> Reply[types.Success]:
    """Refuse the tasks of a type whose data is not encrypted, or stop doing so."""
    command = SetEncryptionRule(body[TYPE], body.get(PARAMETER, None), body[CLEAR])
    return succeeded(await call.service.propose(command))


def allowed_for_worker(call: Call, command: SetTypeOptions) -> SetTypeOptions | None:
    """Limit the type options that a worker registers to those that its token may store.

    Options affect all queues, so only a token for all queues may set them. `notify` submits tasks,
    so a token without the role `submit` cannot set it: the type then keeps its stored `notify`.
    """
    caller = current_caller()
    if caller is not None and caller.is_limited:
        return None
    if caller is None or caller.has_everywhere(Role.SUBMIT):
        return command
    types = tuple(entry.type for entry in command.options if entry.notify)
    stored = call.service.replica.machine.answer(GetTypeOptions(types))
    kept = {entry.type: entry.notify for entry in stored}
    options = tuple(entry._replace(notify=kept.get(entry.type)) for entry in command.options)
    return replace(command, options=options)


def not_in_effect(call: Call, options: tuple[TypeOptions, ...]) -> list[str]:
    """The types whose stored options, as this node knows them, differ from *options*.

    Options that name a hidden queue always count as different, so that a guess reveals no queue.
    """
    types = tuple(entry.type for entry in options)
    stored = {
        entry
        for entry in call.service.replica.machine.answer(GetTypeOptions(types))
        if may_name(entry.queue) and (entry.notify is None or may_name(entry.notify.queue))
    }
    return [entry.type for entry in options if entry not in stored]
