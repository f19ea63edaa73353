"""`Context.current` and `context.scope` let a library use steps with fixed names."""

import asyncio

import pytest

from quorate import Context, task


async def library(number):
    context = Context.current()
    doubled = await context.step("double", lambda: 2 * number)
    await context.sleep("pause", 0)
    return doubled


def names(handle):
    return sorted(step["name"] for step in handle.steps())


def test_branches_with_their_own_scopes_use_the_same_names(quorate_cluster):
    @task("both")
    async def both(context: Context) -> list[int]:
        async def branch(name, number):
            with context.scope(name):
                return await library(number)

        with context.scope("all"):
            results = await asyncio.gather(branch("a", 1), branch("b", 2))
        return await context.step("sort", sorted, results)

    quorate_cluster.serve(both, replay=True)
    handle = both.submit()

    assert handle.result(timeout=30) == [2, 4]
    inner = [f"all/{branch}/{name}#1" for branch in "ab" for name in ("double", "pause")]
    assert names(handle) == [*inner, "sort#1"]


def test_a_plain_handler_has_scopes_which_signals_and_patches_ignore(quorate_cluster):
    @task("plain")
    def plain(context: Context) -> bool:
        with context.scope("a"):
            context.patched("new").result()
            context.signal("go").result()
            return context.step("same", lambda: Context.current() is context).result()

    quorate_cluster.serve(plain)
    handle = plain.submit()
    handle.signal("go")

    assert handle.result(timeout=30) is True
    assert names(handle) == ["a/same#1", "patch:new", "signal:go#1"]


@pytest.mark.slow
def test_an_async_handler_without_a_context_comes_to_steps(quorate_cluster):
    @task("bare")
    async def bare(number: int) -> int:
        return await library(number)

    quorate_cluster.serve(bare)

    assert bare.submit(4).result(timeout=30) == 8


async def test_a_tests_context_is_current_only_inside_its_handler():
    @task("child")
    async def child(number: int) -> int:
        return await library(number)

    @task("parent")
    async def parent(context: Context) -> int:
        return await context.step("child", child, await library(1))

    @task("plain")
    def plain(context: Context) -> bool:
        return Context.current() is context

    assert (await parent(Context()), plain(Context())) == (4, True)
    assert Context.current() is None


def test_a_child_that_a_test_calls_is_outside_the_scope():
    @task("child")
    def child(context: Context) -> str:
        return context.sleep("pause", 0).name

    context = Context()
    with context.scope("a"):
        step = context.step("child", child)

        assert (step.name, step.result()) == ("a/child#1", "pause#1")


@pytest.mark.parametrize("name", ["", 7])
def test_an_invalid_name_is_refused_for_a_scope_and_inside_one(name):
    context = Context()

    with pytest.raises(ValueError, match="a scope's name must be a text"), context.scope(name):
        pass
    with pytest.raises((TypeError, ValueError), match="step's name"), context.scope("a"):
        context.sleep(name, 0)
