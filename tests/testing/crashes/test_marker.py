"""The marker `quorate_crashes` in a user's project, beside other plugins."""

import coverage
import pytest

from tests.testing.crashes.running import run_pytest

pytestmark = pytest.mark.long

SHOP = """
from quorate import task

mails = []


@task("send")
def send(count):
    for _ in range(count):
        mails.append("hello")


@task("take", retry_on=())
def take():
    mails.pop()
"""
TESTS = """
import unittest

import pytest

from quorate.testing import MemoryCluster
from shop import mails, send, take

crashes, opened, runs = pytest.mark.quorate_crashes, [], []


@pytest.fixture(scope="module", autouse=True)
def database():
    opened.append(True)


@pytest.fixture
def work(quorate_cluster):
    mails.clear()
    quorate_cluster.serve(send)

    def work(count):
        send.submit(count)
        quorate_cluster.run_until_idle()

    return work


@crashes(points_max=2)
@pytest.mark.asyncio
async def test_async(work):
    work(5)
    assert len(mails) >= 5 and len(opened) == 1


@crashes
def test_twice(work):
    print("a run has begun")
    work(1)
    assert mails == ["hello"]


@crashes(points_max=1)
@pytest.mark.xfail(strict=True, raises=AssertionError)
def test_known(work):
    work(1)
    assert mails == ["hello"]


@crashes
def test_shorter(work):
    runs.append("shorter")
    work(2 if runs.count("shorter") == 1 else 1)


@crashes
def test_leak(work):
    runs.append("leak")
    work(1)
    assert runs.count("leak") == 1


@crashes(points_max=1)
def test_advance(quorate_cluster):
    mails[:] = ["hello"]
    quorate_cluster.serve(take)
    take.submit()
    quorate_cluster.advance(1)


@crashes
def test_wrong(work):
    assert mails == ["never"]


@crashes
def test_idle(quorate_cluster):
    pass


@crashes(cancel=True)
def test_typo():
    pass


@crashes(points_max=0)
def test_zero():
    pass


class TestInClass:
    @crashes(points_max=1)
    def test_self(self, work):
        assert not vars(self)
        self.was_used = True
        work(1)


class Older(unittest.TestCase):
    @crashes(points_max=1)
    def test_unittest(self):
        mails.clear()
        with MemoryCluster() as cluster:
            cluster.serve(send)
            send.submit(1).result()
        self.assertEqual(len(mails), 1)
"""


@pytest.fixture(scope="module")
def project(tmp_path_factory):
    directory = tmp_path_factory.mktemp("project")
    (directory / "shop.py").write_text(SHOP)
    (directory / "test_shop.py").write_text(TESTS)
    return directory


@pytest.fixture(scope="module")
def results(project):
    return run_pytest(project, "-n1", "-rx", plugins=["xdist.plugin", "pytest_asyncio.plugin"])


def test_an_async_test_passes_and_keeps_its_wider_fixtures(results):
    assert results.errors["test_shop.test_async"] is None, results.output


def test_the_summary_names_the_points_that_were_not_tried(results):
    left_out = "3 left out by points_max=2: shop.py:10, shop.py:10@2, shop.py:10@5"
    assert f"test_async: 2 crashes in shop.py\n  {left_out}\n" in results.output
    assert "test_twice: 3 crashes in shop.py; it fails at 1\n" in results.output
    assert (
        "test_shorter: 3 crashes in shop.py\n  1 not reached again: shop.py:10@2\n"
        in results.output
    )


def test_a_failure_shows_the_output_of_one_run(results):
    assert results.errors["test_shop.test_twice"].startswith("AssertionError: 1 of 3 crashes")
    assert results.output.count("\na run has begun") == 1


def test_a_known_failure_may_be_expected(results):
    assert "XFAIL test_shop.py::test_known" in results.output


def test_each_run_of_a_method_has_a_new_instance(results):
    assert results.errors["TestInClass.test_self"] is None


def test_a_case_of_unittest_fails_too(results):
    assert "2 != 1" in results.errors["Older.test_unittest"]
    assert "test_shop.py::Older::test_unittest --quorate-crash=task:send" in results.output


def test_a_dead_letter_from_a_crash_fails_a_test_that_does_not_look_for_one(results):
    assert "dead letter: IndexError(" in results.errors["test_shop.test_advance"]


@pytest.mark.parametrize(
    ("name", "text"),
    [
        ("leak", "AssertionError: the test passes in one run and fails in another, both without"),
        ("wrong", "AssertionError: assert [] == ['never']"),
        ("idle", "Failed: the crash test has no point to crash at"),
        ("typo", "Failed: quorate_crashes: unknown argument 'cancel': it takes modules=, exclude="),
        ("zero", "Failed: quorate_crashes: points_max must be a whole number from 1 up, not 0"),
    ],
)
def test_a_mistake_in_the_test_is_not_blamed_on_a_crash(results, name, text):
    assert results.errors[f"test_shop.test_{name}"].startswith(text)


def test_one_crash_can_be_repeated_and_coverage_sees_it(project):
    covered = ("coverage", "run", "--include=shop.py", "-m", "pytest")
    chosen = ("--quorate-crash=shop.py:10@2", "-k", "twice or shorter")

    errors = run_pytest(project, *chosen, program=covered).errors

    assert errors == {
        "test_shop.test_shorter": None,
        "test_shop.test_twice": "Failed: --quorate-crash: the test does not come to shop.py:10@2,"
        " but to: shop.py:9, shop.py:10, task:send",
    }
    measured = coverage.CoverageData(project / ".coverage")
    measured.read()
    assert {9, 10} <= set(measured.lines(str(project / "shop.py")))


COROUTINES = """
import asyncio
import gc

import pytest

from quorate import Context, task


async def book():
    return 1


@task
async def gathered():
    await asyncio.gather(*[book() for _ in range(2)], asyncio.sleep(0))


@task
async def assigned():
    booking = book()
    await booking


@task
async def grouped(context: Context):
    await context.step("log in", int)
    async with asyncio.TaskGroup() as group:
        group.create_task(book())


@task
async def forgetful():
    book()


@pytest.mark.quorate_crashes
@pytest.mark.parametrize("name", ["gathered", "assigned", "grouped", "forgetful"])
def test_run(quorate_cluster, name):
    quorate_cluster.serve(globals()[name])
    globals()[name].submit()
    quorate_cluster.run_until_idle()


def test_afterwards():
    gc.collect()
"""


def test_only_a_coroutine_that_the_handler_forgets_counts_as_never_awaited(tmp_path):
    (tmp_path / "test_shop.py").write_text(COROUTINES)

    errors, output = run_pytest(tmp_path, "-Werror")

    assert [name for name in errors if errors[name]] == ["test_shop.test_run[forgetful]"], output
    assert "coroutine 'book' was never awaited" in output
