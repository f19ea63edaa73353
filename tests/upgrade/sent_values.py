"""Prints what this version of Quorate sends for each sample, and what it makes of that itself."""

import json
import os
import signal
import socket
import sys
import warnings
from importlib import import_module

from quorate import task
from tests.conversion.samples import SAMPLES, cases_of

# Up to 0.6.0, the worker's package had another name.
kept_values = import_module(task.__module__.rpartition(".")[0] + ".kept_values")
kept = kept_values.kept


def kept_result(value, annotation):
    if not hasattr(kept_values, "kept_result"):  # In 0.5.0, the annotation has no say in a result.
        return kept_values.kept_with_size(value, 10_000)[0]
    return kept_values.kept_result(value, annotation, 10_000)[0]


class Spinning(BaseException):
    """0.5.0 never finishes a URL."""


def interrupt(_signal, frame):
    while frame is not None:
        if frame.f_code.co_name == "simplified" and hasattr(frame.f_locals["value"], "scheme"):
            raise Spinning
        frame = frame.f_back


def forms_of(case):
    def handle(it: case.hint) -> case.hint: ...

    handler = task("any", context=False)(handle)
    ways = {
        "it": lambda: kept(handler.submission(case.value).data),
        "return": lambda: kept_result(case.value, handler.returns),
        "untyped": lambda: kept(case.value),
    }
    for way, send in ways.items():
        sent, is_right = None, False
        try:
            sent = repr(data := send())
            is_right = way == "untyped" or handler.annotations[way].read(data) == case.value
        except (Exception, Spinning):  # noqa: BLE001, S110 - Any refusal counts.
            pass
        yield way, (sent, is_right)


if __name__ == "__main__":
    warnings.simplefilter("ignore")
    os.chdir(sys.argv[2])
    socket.socket(socket.AF_UNIX).bind("socket")
    if sys.argv[1] == "0.5.0":
        signal.signal(signal.SIGVTALRM, interrupt)
        signal.setitimer(signal.ITIMER_VIRTUAL, 0.002, 0.002)
    forms = {
        f"{name}: {case.place}, {way}": form
        for name in SAMPLES
        for case in cases_of(name)
        for way, form in forms_of(case)
    }
    signal.setitimer(signal.ITIMER_VIRTUAL, 0)
    json.dump(forms, sys.stdout)
