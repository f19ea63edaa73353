"""What the summary says of global variables and of files, where a crash is not like a kill."""

import pytest

from tests.testing.crashes.running import place_of, run_pytest, write_files

pytestmark = pytest.mark.long

FILES = {
    "pytest.ini": "[pytest]\npythonpath = .",
    "state.py": "DOCUMENTS = {}\n",
    "tests/fakes.py": "sent = []\n",
    "shop.py": """
import logging
import os
import tempfile
from pathlib import Path

from quorate import Context, task
from state import DOCUMENTS
from tests.fakes import sent

class Cart:
    shared = []
    def __init__(self):
        self.items = {"fruit": []}

class Lazy:
    __slots__ = ()
    def __getattribute__(self, name):
        raise SystemExit("evaluated")

count, cart, lazy, log = 0, Cart(), Lazy(), logging.getLogger("shop")
PRICES = {number: [number] for number in range(5000)}
PRICES["self"] = PRICES

@task
async def handed_over(context: Context, folder):
    await context.step("download", lambda: DOCUMENTS.update(text="hello"))
    await context.step("publish", lambda: DOCUMENTS.pop("text", None))

@task
def rebound(folder):
    global count
    count += 1

@task
def nested(folder):
    cart.items["fruit"].append("pear")

@task
def of_class(folder):
    Cart.shared.append("pear")

@task
def reads(folder):
    log.debug("the logger caches its level")
    sent.append(PRICES[1])

@task
def draft(folder):
    Path(folder, "draft").write_text("a")
    os.replace(f"{folder}/./draft", Path(folder, "file"))

@task
def temporary(folder):
    with tempfile.NamedTemporaryFile(dir=folder, delete=False) as file:
        file.write(b"a")
    Path(file.name).rename(Path(folder, "file"))

@task
def one_of_two(folder):
    for name in ("draft", "other"):
        Path(folder, name).write_text("a")  # one_of_two.
    Path(folder, "draft").replace(Path(folder, "file"))

@task
def appended(folder):
    with Path(folder, "draft").open("a") as file:  # appended.
        file.write("a")
    Path(folder, "draft").replace(Path(folder, "file"))
""",
    "test_shop.py": """
import pytest

import shop
from shop import cart

NAMES = "handed_over rebound nested of_class reads draft temporary one_of_two appended"

@pytest.mark.quorate_crashes(points_max=3)
@pytest.mark.parametrize("name", NAMES.split())
def test_run(quorate_cluster, tmp_path, name):
    quorate_cluster.serve(getattr(shop, name))
    getattr(shop, name).submit(str(tmp_path)).result()
""",
}


@pytest.fixture(scope="module")
def results(tmp_path_factory):
    directory = tmp_path_factory.mktemp("project")
    write_files(directory, FILES)
    results = run_pytest(directory, "test_shop.py")
    assert not any(results.errors.values()), results.output
    return results


@pytest.mark.parametrize(
    ("name", "variables"),
    [
        ("handed_over", "state.DOCUMENTS"),
        ("rebound", "shop.count"),
        ("nested", "shop.cart"),
        ("of_class", "shop.Cart"),
        ("reads", ""),
    ],
)
def test_the_summary_names_the_global_variables_that_a_run_changes(results, name, variables):
    assert results.summary(f"test_run[{name}]").partition("these variables: ")[2] == variables


@pytest.mark.parametrize("name", ["draft", "temporary"])
def test_a_file_that_is_closed_and_then_renamed_gets_no_note(results, name):
    assert "incomplete" not in results.summary(f"test_run[{name}]")


@pytest.mark.parametrize("name", ["one_of_two", "appended"])
def test_a_rename_hides_no_write_that_a_kill_could_cut_short(results, name):
    assert results.summary(f"test_run[{name}]").endswith(f"incomplete: {place_of(FILES, name)}")
