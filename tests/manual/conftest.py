"""The fixture that runs a page's examples on a real cluster."""

import ast
import asyncio
import sys
from types import ModuleType

import pytest

import quorate
from quorate import Handler, task
from quorate.conversion.hints import syntax_of
from tests.manual.pages import code
from tests.worker.cheap_workers import cheap_workers  # noqa: F401 - pytest finds it here.


@pytest.fixture
def run(quorate_cluster, monkeypatch):
    """Run a page's Python as one module. Handlers are served before the code that submits."""

    def run_page(page, *, without=(), **given):
        module, served = ModuleType("page"), set()
        monkeypatch.setitem(sys.modules, "page", module)
        vars(module).update(given, task=task)

        def serve():
            handlers = {each for each in vars(module).values() if isinstance(each, Handler)}
            if handlers - served:
                quorate_cluster.serve(*handlers - served)
                served.update(handlers)

        texts = code(page if page.endswith(".md") else f"docs/guide/{page}.md")
        source = "\n".join(text for text in texts if not any(each in text for each in without))
        for statement in syntax_of(source).body:
            if not hasattr(statement, "decorator_list") and "submit" in ast.unparse(statement):
                serve()
            part = compile(
                ast.Module([statement], []), page, "exec", ast.PyCF_ALLOW_TOP_LEVEL_AWAIT
            )
            if awaitable := eval(part, vars(module)):  # noqa: S307 - Our own manual.
                with asyncio.Runner(loop_factory=asyncio.new_event_loop) as runner:
                    runner.run(awaitable)
        serve()
        return module

    yield run_page
    quorate.configure()
