"""Right and wrong answers to the exercises, as expressions of the two parameters `a` and `b`."""

from quorate.chaos.exercises.grading import EXERCISES

FREE = "a.voted_for in (None, b.name)"
NEWER = "(b.last_term, b.last_index) >= (a.last_term, a.last_index)"
CURRENT = "b.term >= a.term"
MATCHES = "a.term_at(b.previous_index) == b.previous_term"
OWN = "b.term == a.term"
COPIES = "sum(index >= b.index for index in a.stored.values())"

RIGHT = {
    "vote": [
        f"{FREE} and {NEWER}",
        (
            "a.voted_for is None and (b.last_index >= a.last_index"
            " if b.last_term == a.last_term else b.last_term > a.last_term)"
        ),
    ],
    "append": [
        f"{CURRENT} and {MATCHES}",
        (
            "not (b.term < a.term or b.previous_index > a.last_index"
            " or a.term_at(b.previous_index) != b.previous_term)"
        ),
    ],
    "commit": [
        f"{OWN} and {COPIES} > len(a.stored) / 2",
        "b.term >= a.term and sorted(a.stored.values())[(len(a.stored) - 1) // 2] >= b.index",
        f"{COPIES} == len(a.stored) or ({OWN} and {COPIES} > len(a.stored) / 2)",
    ],
}
WRONG = {
    "vote": {
        "never": "False",
        "always": "True",
        "any log": FREE,
        "votes twice": NEWER,
        "votes twice for a later term": f"b.last_term > a.last_term or {FREE} and {NEWER}",
        "only the index": f"{FREE} and b.last_index >= a.last_index",
        "only the term": f"{FREE} and b.last_term >= a.last_term",
        "index first": f"{FREE} and (b.last_index, b.last_term) >= (a.last_index, a.last_term)",
        "both": f"{FREE} and b.last_term >= a.last_term and b.last_index >= a.last_index",
        "either": f"{FREE} and (b.last_term > a.last_term or b.last_index >= a.last_index)",
        "strictly newer": f"{FREE} and {NEWER.replace('>=', '>')}",
        "off by one": f"{FREE} and {NEWER.replace('b.last_index', 'b.last_index + 1')}",
        "only equal": f"{FREE} and {NEWER.replace('>=', '==')}",
    },
    "append": {
        "never": "False",
        "always": "True",
        "any log": CURRENT,
        "any term": MATCHES,
        "only the index": f"{CURRENT} and b.previous_index <= a.last_index",
        "only at the end": f"{CURRENT} and {MATCHES} and b.previous_index == a.last_index",
        "the last term": f"{CURRENT} and a.term_at(a.last_index) == b.previous_term",
        "older entry": f"{CURRENT} and b.previous_index <= a.last_index"
        f" and {MATCHES.replace('==', '<=')}",
        "newer entry": f"{CURRENT} and b.previous_index <= a.last_index"
        f" and {MATCHES.replace('==', '>=')}",
        "only later terms": f"b.term > a.term and {MATCHES}",
    },
    "commit": {
        "never": "False",
        "always": "True",
        "any term": f"{COPIES} > len(a.stored) / 2",
        "no copies": OWN,
        "half": f"{OWN} and {COPIES} >= len(a.stored) // 2",
        "two": f"{OWN} and {COPIES} >= 2",
        "all": f"{OWN} and {COPIES} == len(a.stored)",
        "all but one": f"{OWN} and {COPIES} >= len(a.stored) - 1",
        "leader twice": f"{OWN} and {COPIES} + 1 > len(a.stored) / 2",
        "beyond": f"{OWN} and {COPIES.replace('>=', '>')} > len(a.stored) / 2",
    },
}


def source(name, expression):
    return f"def {EXERCISES[name].function}(a, b):\n    return {expression}\n"
