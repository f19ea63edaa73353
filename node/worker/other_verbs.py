"""Explains the methods with which other task queues submit. It must not make them work.

Their options and handles differ from ours, so an alias would only move the error.
"""

from __future__ import annotations

from typing import NoReturn

_ADVICE = {
    verb: advice
    for verbs, advice in {
        "delay send enqueue defer queue spawn": "{0}.submit(…)",
        "kiq aenqueue enqueue_job defer_async": "await {0}.asubmit(…), or {0}.submit(…)",
        "apply_async send_with_options schedule configure kicker": (
            "{0}.submit(…), or with options {0}.using(delay=60).submit(…)"
        ),
        "s si signature subtask message message_with_options": (
            "{0}.submit(…), or {0}.submission(…) for a task that is submitted later"
        ),
        "map starmap chunks": "client.submit_many({0}.submission(each) for each in …)",
        "delay_on_commit apply_async_on_commit": (
            "{0}.submit(…) after the commit, or add {0}.submission(…) to an outbox"
        ),
        "apply call_local": "{0}(…) to run it here, or {0}.submit(…).result()",
    }.items()
    for verb in verbs.split()
}


class OtherVerbs:
    """Has none of these methods. `__getattr__` would slow down all other attributes."""

    def __dir__(self) -> list[str]:
        return [name for name in super().__dir__() if name not in _ADVICE or hasattr(self, name)]


class _Missing:
    def __init__(self, verb: str) -> None:
        self._verb = verb

    def __get__(self, handler: object, _owner: type | None = None) -> NoReturn:
        advice = _ADVICE[self._verb].format(getattr(handler, "__name__", "handler"))
        # With a name of its own, the error gets no "Did you mean" from Python.
        raise AttributeError(f"a handler has no {self._verb!r}: write {advice}", name=self._verb)


for _verb in _ADVICE:
    setattr(OtherVerbs, _verb, _Missing(_verb))
