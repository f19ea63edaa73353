"""Handlers that return models with unset fields."""

from uuid import UUID, uuid4

import pydantic

from quorate import Encrypted, batch_task, task


class Address(pydantic.BaseModel, frozen=True):
    city: str | None = None
    zip_code: str | None = pydantic.Field(None, alias="zip")


class Patch(pydantic.BaseModel):
    id: UUID = pydantic.Field(default_factory=uuid4)
    name: str | None = None
    plan: str = "free"
    address: Address = pydantic.Field(default_factory=Address)


Patches = dict[str, list[Patch]]


def patches_of(name: str) -> Patches:
    return {name: [Patch(name=name, plan="free"), Patch(address=Address(zip="1")), Patch()]}


@task("rename", max_attempts=1)
def rename(name: str) -> Patch:
    return Patch(name=name)


@task(max_attempts=1)
def on_thread(name: str) -> Patches:
    return patches_of(name)


@task(max_attempts=1)
async def on_loop(name: str) -> Patches:
    return patches_of(name)


@task(max_attempts=1, process=True)
def in_process(name: str) -> Patches:
    return patches_of(name)


@task(max_attempts=1)
async def encrypted(name: Encrypted[str]) -> Encrypted[Patches]:
    return patches_of(name)


@batch_task(size=1)
def in_batch(names: list[str]) -> list[Patches]:
    return [patches_of(name) for name in names]
