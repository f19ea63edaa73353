"""Submits and runs generated functions without a cluster. The last release runs it too."""

from __future__ import annotations

import json
import sys
from datetime import date
from functools import cache
from typing import Any, TypedDict

from quorate import Context, task
from quorate.worker.context import NotStarted
from quorate.worker.kept_values import kept


class Filter(TypedDict, total=False):
    z: int


CONTEXT = Context()
NAMES = {"Any": Any, "Context": Context, "MailContext": dict, "date": date, "CONTEXT": CONTEXT}
NAMES["Filter"] = Filter


@cache
def function_with(parameters):
    """A function that returns its arguments as text, which shows their types too."""
    names = dict(NAMES)
    body = "{k: 'context' if v is CONTEXT else repr(v) for k, v in locals().items()}"
    exec(f"def function({parameters}): return {body}", names)  # noqa: S102
    return names["function"]


@cache
def handler_with(parameters):
    return task("generated")(function_with(parameters))


def called(function, arguments):
    """What *function* returns for the text of a call's *arguments*, or None if it refuses them."""
    try:
        return eval(f"function({arguments})", {**NAMES, "function": function})  # noqa: S307
    except TypeError:
        return None


def sent(parameters, arguments):
    """The task's `data` and `argument` as JSON, or None if the call is refused."""
    made = called(lambda *a, **k: handler_with(parameters).submission(*a, **k), arguments)
    return made and json.dumps([kept(made.data), made.argument])


def run(parameters, text):
    """The arguments that the function gets for what was `sent`, or None if it is not started."""
    try:
        handler = handler_with(parameters)
    except TypeError:
        return None
    try:
        return handler.call(CONTEXT, handler.bind(*json.loads(text)))
    except NotStarted:
        return None


if __name__ == "__main__":
    assert sys.modules[task.__module__].__file__.startswith(sys.path[0])
    for line in sys.stdin:
        name, *given = json.loads(line)
        print(json.dumps({"sent": sent, "run": run}[name](*given)), flush=True)  # noqa: T201
