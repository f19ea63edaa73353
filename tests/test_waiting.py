"""The shared wait says what it waited for, and no test has a polling loop of its own."""

import ast
import re
from pathlib import Path

import pytest

from tests.waiting import until, wait_until

TESTS = Path(__file__).parent
OWN_LOOPS = {
    "waiting.py": "is the shared wait",
    "celery/jobs.py": "has handlers that wait for the test",
    "erased_handlers.py": "has handlers that wait for the test",
    "typescript/handlers.py": "has handlers that wait for the test",
    "typescript/rule_handlers.py": "has handlers that wait for the test",
    "worker/emitting_handlers.py": "has handlers that wait for the test",
    "worker/steps/exposed_flows.py": "has handlers that wait for the test",
    "worker/steps/test_order.py": "tests a workflow that polls",
    "worker/steps/generated/mending.py": "must act within a few milliseconds",
    "worker/steps/generated/user.py": "must act within a few milliseconds",
    "pydantic_ai/deployments/trial.py": "runs in virtual time",
    "workloads/far_workers/clients.py": "runs in virtual time",
}


def is_polling(node):
    """Whether this is a loop with a condition that only sleeps."""
    return (
        isinstance(node, ast.While)
        and not isinstance(node.test, ast.Constant)
        and all(
            isinstance(each, ast.Assert) or re.match(r"(await )?\w+\.sleep\(", ast.unparse(each))
            for each in node.body
        )
    )


def test_a_wait_that_times_out_shows_its_condition():
    with pytest.raises(TimeoutError, match=r"after 0 s waiting for until\(lambda: 1 > 2"):
        until(lambda: 1 > 2, timeout_seconds=0)


async def test_an_async_wait_that_times_out_says_what_it_waited_for():
    async def has_leader():
        return False

    with pytest.raises(TimeoutError, match="waiting for a leader"):
        await wait_until(has_leader, "a leader", timeout_seconds=0)


async def test_a_timeout_of_the_condition_is_not_taken_for_that_of_the_wait():
    async def ask():
        raise TimeoutError("the request")

    with pytest.raises(TimeoutError, match=r"^the request$"):
        await wait_until(ask)


@pytest.mark.scan
def test_tests_poll_only_through_the_shared_wait():
    found = {
        path.relative_to(TESTS).as_posix()
        for path in TESTS.rglob("*.py")
        if re.search(r"\bwhile .*\n(.*\n){0,3}.*\.sleep\(", text := path.read_text())
        and any(map(is_polling, ast.walk(ast.parse(text))))
    }

    assert sorted(found - OWN_LOOPS.keys()) == [], "use `until` or `wait_until` of tests.waiting"
