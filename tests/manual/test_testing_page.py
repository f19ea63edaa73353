"""The tests that the page on testing shows pass, with the application that it shows."""

import inspect
import re
import sys
from types import ModuleType

import pytest

from tests.manual.pages import block, code
from tests.testing.crashes.running import run_pytest

pytestmark = pytest.mark.long

PAGE = "docs/guide/testing.md"
SHOP = block(PAGE, "# shop.py")
BILLING, CRASH_TEST = block(PAGE, "# billing.py"), block(PAGE, "# test_billing.py")
MEND = block(PAGE, "key=context.task_id")
TESTS = "".join(each for each in code(PAGE) if each not in (SHOP, BILLING, CRASH_TEST, MEND))


@pytest.mark.parametrize("name", re.findall(r"def (test_\w+)", TESTS))
def test_a_test_of_the_page_passes(name, monkeypatch, request):
    shop, names = ModuleType("shop"), {}
    monkeypatch.setitem(sys.modules, "shop", shop)
    exec(SHOP, vars(shop))  # noqa: S102 - Our own manual.
    exec(TESTS, names)  # noqa: S102 - Our own manual.
    test = names[name]

    test(*map(request.getfixturevalue, inspect.signature(test).parameters))


def test_the_crash_test_fails_as_shown_and_passes_with_the_mend(tmp_path):
    (tmp_path / "billing.py").write_text(BILLING)
    (tmp_path / "test_billing.py").write_text(CRASH_TEST)
    (tmp_path / "mended.py").write_text(re.sub(r"receipt = .*\n", MEND, BILLING))
    (tmp_path / "test_mended.py").write_text(CRASH_TEST.replace("from billing", "from mended"))

    errors, output = run_pytest(tmp_path)

    start, end = block(PAGE, "crashes break it", "text").strip().split("\n…\n")
    assert errors["test_billing.test_an_order_is_charged_once"].startswith(start)
    assert f"{end}\n" in output
    assert errors["test_mended.test_an_order_is_charged_once"] is None
