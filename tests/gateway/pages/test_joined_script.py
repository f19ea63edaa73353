"""JavaScript modules as one script."""

from __future__ import annotations

import pytest

from quorate.gateway.pages.joined_script import joined

BASE = "export const one = 1;\nexport async function two() {}\n"
PAGE = 'import {\n  one,\n  two as other,\n} from "../base.js";\n\nexport class Page {}\n'
APP = 'import { one } from "./base.js";\nimport { Page } from "./pages/page.js";\n\nnew Page();\n'


def test_each_module_runs_once_after_those_that_it_imports() -> None:
    script = joined({"app.js": APP, "base.js": BASE, "pages/page.js": PAGE}, "app.js")

    assert script == (
        "const modules = {};\n"
        'modules["base.js"] = (() => {\n'
        "const one = 1;\nasync function two() {}\nreturn { one, two };\n})();\n"
        'modules["pages/page.js"] = (() => {\n'
        'const {\n  one,\n  two: other,\n} = modules["base.js"];\n\n'
        "class Page {}\nreturn { Page };\n})();\n"
        'modules["app.js"] = (() => {\n'
        'const { one } = modules["base.js"];\nconst { Page } = modules["pages/page.js"];\n\n'
        "new Page();\nreturn {  };\n})();\n"
    )


@pytest.mark.parametrize(
    ("source", "message"),
    [
        ('import { one } from "./app.js";\n', "app.js imports itself: app.js → app.js"),
        (
            "export let count = 0;\n",
            "app.js: this form of import or export is not supported: export let count = 0;",
        ),
        ('import all from "./base.js";\n', "not supported: import all from"),
    ],
)
def test_other_forms_are_refused(source: str, message: str) -> None:
    with pytest.raises(ValueError, match=message):
        joined({"app.js": source, "base.js": BASE}, "app.js")
