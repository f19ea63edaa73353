"""The tests that the page on testing shows pass, with the application that it shows."""

import inspect
import re
import sys
from types import ModuleType

import pytest

from tests.manual.pages import block, code

pytestmark = pytest.mark.slow

PAGE = "docs/guide/testing.md"
SHOP = block(PAGE, "# shop.py")
TESTS = "".join(each for each in code(PAGE) if each != SHOP)


@pytest.mark.parametrize("name", re.findall(r"def (test_\w+)", TESTS))
def test_a_test_of_the_page_passes(name, monkeypatch, request):
    shop, names = ModuleType("shop"), {}
    monkeypatch.setitem(sys.modules, "shop", shop)
    exec(SHOP, vars(shop))  # noqa: S102 - Our own manual.
    exec(TESTS, names)  # noqa: S102 - Our own manual.
    test = names[name]

    test(*map(request.getfixturevalue, inspect.signature(test).parameters))
