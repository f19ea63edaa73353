"""Prints what this version of Quorate sends for each sample, and what it makes of that itself."""

import json
import os
import socket
import sys
import warnings

from quorate import task
from quorate.worker.kept_values import kept, kept_result
from tests.conversion.samples import SAMPLES, cases_of


def forms_of(case):
    def handle(it: case.hint) -> case.hint: ...

    handler = task("any", context=False)(handle)
    ways = {
        "it": lambda: kept(handler.submission(case.value).data),
        "return": lambda: kept_result(case.value, handler.returns, 10_000)[0],
        "untyped": lambda: kept(case.value),
    }
    for way, send in ways.items():
        sent, is_right = None, False
        try:
            sent = repr(data := send())
            is_right = way == "untyped" or handler.annotations[way].read(data) == case.value
        except Exception:  # noqa: BLE001, S110 - Any refusal counts.
            pass
        yield way, (sent, is_right)


if __name__ == "__main__":
    warnings.simplefilter("ignore")
    os.chdir(sys.argv[1])
    socket.socket(socket.AF_UNIX).bind("socket")
    forms = {
        f"{name}: {case.place}, {way}": form
        for name in SAMPLES
        for case in cases_of(name)
        for way, form in forms_of(case)
    }
    json.dump(forms, sys.stdout)
