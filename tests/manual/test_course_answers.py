"""The course keeps its answers on one page, and they fit the code and the lesson on idempotency."""

import re
import textwrap
from pathlib import Path

import pysyncobj
import pytest

from quorate.chaos.simulation.bugs.catalogue import bugs
from quorate.chaos.simulation.workload_catalogue import load_workloads
from tests.manual.pages import PAGES, ROOT, anchors, block, code, prose
from tests.testing.crashes.running import run_pytest

ANSWERS, LESSON = "docs/exercises/answers.md", "docs/exercises/11-idempotency.md"
SHOP, TESTS = block(LESSON, "# shop.py"), block(LESSON, "# test_shop.py")
BILL = "test_shop.test_each_order_is_charged_once"
SAGA = "test_shop.test_a_customer_pays_for_what_is_shipped"


@pytest.mark.scan
def test_no_lesson_has_its_answers():
    lessons = [page for page in PAGES if re.match(r"docs/exercises/\d", page)]

    assert [page for page in lessons if "answers" in anchors(page)] == []


@pytest.mark.scan
def test_the_code_has_each_rule_where_the_answers_say():
    places = re.findall(r"`(\S+\.py)`.* \| `(.*)` \|", prose(ANSWERS))

    assert len(places) == 4
    for file, words in places:
        folder = ROOT if "/" in file else Path(pysyncobj.__file__).parent
        assert words in (folder / file).read_text()


@pytest.mark.scan
def test_no_planted_bug_is_described_with_the_label_of_a_defect():
    load_workloads("tests.workloads")

    assert [bug.name for bug in bugs().values() if re.search(r"\bD\d+\b", bug.removes)] == []


@pytest.mark.long
def test_each_command_of_the_lesson_finds_a_line_of_the_shop(tmp_path):
    (tmp_path / "shop.py").write_text(SHOP)
    (tmp_path / "test_shop.py").write_text(TESTS)

    bill, saga = (run_pytest(tmp_path, *each.split()[1:]).errors for each in code(LESSON, "sh"))

    assert (bill.keys(), saga.keys()) == ({BILL}, {SAGA})
    assert re.search(r"> +\d+ +context.log.info", bill[BILL])
    assert "the step 'charge' had its effect and then raised" in saga[SAGA]


@pytest.mark.long
def test_the_shop_passes_with_the_answers(tmp_path):
    start = SHOP[: SHOP.index('    await context.step("charge"')]
    start = start.replace("shop.charge(order_id)\n", block(ANSWERS, "key=context.task_id"))
    saga = textwrap.indent(block(ANSWERS, "key=context.step_key"), "    ")
    (tmp_path / "shop.py").write_text(start + saga)
    (tmp_path / "test_shop.py").write_text(TESTS)

    assert run_pytest(tmp_path).errors == {BILL: None, SAGA: None}
