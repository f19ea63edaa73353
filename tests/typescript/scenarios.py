"""One list of scenarios for both clients, and its interpreter in Python. scenarios.ts is the other.

A scenario is a list of steps, each with what it must give. A step acts on the latest handle.
"""

from uuid import uuid4

from quorate import NoResult, RequestRefused
from tests.typescript import handlers

OPTIONS = {
    "queue": "elsewhere",
    "priority": 2,
    "max_attempts": 7,
    "backoff": {"initial": 1.5, "multiplier": 3, "max": 60, "jitter": 0.25},
    "timeout": 9,
    "ttl": 900,
    "retention": 600,
    "requires": ["gpu"],
    "meta": {"user": "7"},
    "key": "one",
    "key_on_failure": "hold",
    "tenant": "acme",
    "limits": {"crm": 2},
    "notify": {"type": "nothing", "on": ["failed"]},
}


def scenarios(directory):
    """Each call has its own ids and keys."""
    own = str(uuid4())
    again = {"type": "add", "data": {"a": 5}, "idempotency_key": f"many-{own}"}
    secret = {"customers": [{"country": "DE", "iban": "DE89"}], "pin": "1234"}
    debounced = {"debounce": 600, "unique_key": own}
    return {
        "a result": [(["submit", "add", {"a": 2, "b": 3}, {}], "new"), (["result"], 5)],
        "no data": [(["submit", "nothing", {}, {}], "new"), (["result"], None)],
        "the handler's options": [
            (["submit", "add", {"a": 2}, {}], "new"),
            (["fields", ["priority", "data", "argument"]], [7, {"a": 2}, "*"]),
        ],
        "all options": [
            (["submit", "parked", {"note": "x"}, {**OPTIONS, "delay": 60}], "new"),
            (["fields", list(OPTIONS)], list(OPTIONS.values())),
            (["fields", ["status", "data", "argument"]], ["scheduled", "x", "note"]),
        ],
        "added limits": [
            (["submit", "limited", {}, {"limits": {"plan": 1, "db": 0}}], "new"),
            (["fields", ["limits"]], [{"crm": 2, "plan": 1}]),
        ],
        "wrong data": [
            (["submit", "add", {}, {}], "invalid"),
            (["submit", "add", {"a": 1, "c": 2}, {}], "invalid"),
            (["submit", "verify", secret | {"customers": [{}]}, {}], "invalid"),
        ],
        "a wrong option": [(["submit", "add", {"a": 1}, {"priority": 99}], {"refused": "invalid"})],
        "an id": [
            (["submit", "add", {"a": 1}, {"id": own}], "new"),
            (["submit", "add", {"a": 1}, {"id": own}], "duplicate"),
            (["submit", "add", {"a": 2}, {"id": own}], {"refused": "id_conflict"}),
        ],
        "unique": [
            (["submit", "parked", {"note": own}, {"unique": "waiting"}], "new"),
            (["submit", "parked", {"note": own}, {"unique": "waiting"}], "duplicate"),
        ],
        "debounce": [
            (["submit", "parked", {"note": "early"}, debounced], "new"),
            (["submit", "parked", {"note": "late"}, debounced], "duplicate"),
            (["fields", ["data"]], ["late"]),
        ],
        "many": [
            (["many", [again, {"type": "nothing", "data": {}}]], [[False, 6], [False, None]]),
            (["many", [{"type": "add", "data": {"a": 0}}, again]], [[False, 1], [True, 6]]),
        ],
        "output and progress": [
            (["submit", "count", {"until": 3}, {}], "new"),
            (["output", False], ["0", "1", "2"]),
            (["watch"], ["completed", "1.00"]),
        ],
        "a gap": [
            (["submit", "flood", {}, {}], "new"),
            (["result"], None),
            (["output", False], {"refused": "output_gone"}),
            (["output", True], [{"missed": 3}, "3" * 9, "4" * 9]),
        ],
        "signals": [
            (["submit", "ask", {}, {}], "new"),
            (["signal", "answer", "many", "a"], "invalid"),
            (["signal", "answer", 42, "a"], None),
            (["signal", "code", "secret", "b"], None),
            (["result"], "42 secret"),
            (["signal", "answer", 42, "a"], None),
            (["signal", "answer", 43, "c"], {"refused": "task_ended"}),
        ],
        "steps": [
            (["submit", "checkout", {}, {}], "new"),
            (["step", "https://pay#1", False], {"cents": "1.50"}),
            (["step", "status", True], "open"),
            (["signal", "answer", 42, "a"], None),
            (["step", "status", True], "paid"),
            (["step", "status", True], {"refused": "task_ended"}),
        ],
        "cancelling": [
            (["submit", "parked", {}, {}], "new"),
            (["cancel"], "cancelled"),
            (["result"], {"TaskCancelled": None}),
        ],
        "expiry": [
            (["submit", "parked", {}, {"ttl": 0.01}], "new"),
            (["result"], {"TaskExpired": None}),
        ],
        "a dependency": [
            (["submit", "parked", {}, {}], "new"),
            (["follow", "add", {"a": 1}], None),
            (["fields", ["status"]], ["blocked"]),
        ],
        "a retry": [
            (["submit", "fails_once", {"marker": str(directory / own)}, {}], "new"),
            (["output", False], {"TaskFailed": "not yet"}),
            (["retry"], None),
            (["result"], "done"),
            (["output", False], ["second"]),
            (["retry"], {"refused": "not_retryable"}),
        ],
        "a cancelled dead letter": [
            (["submit", "fails_once", {"marker": str(directory / f"{own}-dead")}, {}], "new"),
            (["result"], {"TaskFailed": "not yet"}),
            (["cancel"], "cancelled"),
        ],
        "an unknown task": [
            (["find", "add", str(uuid4())], None),
            (["result"], {"refused": "task_unknown"}),
        ],
    }


class InPython:
    def __init__(self, client):
        self.client = client
        self.handle = None

    def perform(self, step, *given):
        try:
            return getattr(self, step)(*given)
        except RequestRefused as error:
            return {"refused": error.code}
        except NoResult as error:
            return {type(error).__name__: error.error}
        except TypeError:
            return "invalid"

    def submit(self, type_, data, options):
        self.handle = self.client.submit(getattr(handlers, type_).using(**options), **data)
        return "duplicate" if self.handle.is_duplicate else "new"

    def many(self, tasks):
        def submission(type, data, **options):  # noqa: A002
            return getattr(handlers, type).using(**options).submission(**data)

        handles = self.client.submit_many([submission(**each) for each in tasks])
        return [[each.is_duplicate, each.result()] for each in handles]

    def follow(self, type_, data):
        self.submit(type_, data, {"depends_on": [self.handle]})

    def find(self, _type, task_id):
        self.handle = self.client.handle(task_id)

    def fields(self, names):
        task = self.handle.task()
        return [task[name] for name in names]

    def output(self, with_gaps):
        seen = []
        on_gap = (lambda missed: seen.append({"missed": missed})) if with_gaps else None
        seen.extend(str(value)[:9] for value in self.handle.output(on_gap=on_gap))
        return seen

    def watch(self):
        *_, last = self.handle.watch()
        return [last["status"], str(last["last_progress"])]

    def result(self):
        return self.handle.result()

    def signal(self, name, data, signal_id):
        self.handle.signal(getattr(handlers, name), data, id=signal_id)

    def step(self, name, newer):
        return self.handle.step(name, newer=newer)

    def cancel(self):
        return self.handle.cancel()["status"]

    def retry(self):
        self.handle.retry()
