"""Checks Python fragments against the real API. It runs only their imports of Quorate."""

import ast
import inspect
import pkgutil
import re
from functools import cache

import quorate
from quorate.client.submissions import SubmitOptions, TaskOptions
from quorate.conversion.hints import syntax_of
from quorate.sqlalchemy import Outbox
from quorate.testing import MemoryCluster
from tests.manual.pages import ROOT

# The manual gives these names only to instances of these classes.
INSTANCES = {
    "client": quorate.Client,
    "context": quorate.Context,
    "handle": quorate.Handle,
    "outbox": Outbox,
    "quorate_cluster": MemoryCluster,
}


def check_python(text):
    tree = syntax_of(text)
    if quoted := re.match(r"# (examples/\S+)\n", text):
        check_quotation(text[quoted.end() :], (ROOT / quoted[1]).read_text())
    if "django" in text:
        return  # Its imports need a project. tests/django/test_django_page.py runs it.
    for node in ast.walk(tree):
        match node:
            case ast.ImportFrom(module, names) if module.startswith("quorate"):
                for each in names:
                    pkgutil.resolve_name(f"{module}.{each.name}")
            case ast.Attribute(ast.Name(name), member) if name in INSTANCES:
                getattr(INSTANCES[name], member)
            case ast.Call():
                check_call(node)


def check_call(call):
    keywords = {each.arg: None for each in call.keywords}
    match call.func:
        case ast.Attribute(ast.Name(name), member) if name in INSTANCES:
            inspect.signature(getattr(INSTANCES[name], member)).bind(name, *call.args, **keywords)
        case ast.Attribute(_, "using"):
            assert keywords.keys() <= SubmitOptions.__optional_keys__
        case ast.Name("task"):
            assert (
                keywords.keys()
                <= TaskOptions.__optional_keys__ | inspect.signature(quorate.task).parameters.keys()
            )
        case ast.Name(name) | ast.Attribute(ast.Name("quorate"), name) if name in signatures():
            signatures()[name].bind(*call.args, **keywords)


@cache
def signatures():
    names = "BlockingClient Client Context Limit Queue Retry Worker WorkerSettings configure"
    found = {name: getattr(quorate, name) for name in (*names.split(), "schedule", "webhook")}
    return {name: inspect.signature(each) for name, each in (found | {"Outbox": Outbox}).items()}


def check_quotation(text, source):
    lines = iter(line.strip() for line in source.splitlines())
    for line in text.splitlines():
        if wanted := line.removesuffix("...").strip():
            assert wanted in lines, f"the file does not go on with: {wanted}"
