"""Classifies an error by its first line, on two levels: a group and a variant.

The *group* is the error's pattern (`error_patterns.py`), with mail addresses and URLs masked too.
The *variant* is the masked text that still distinguishes causes. Its *code* is a status code, and
the quoted name of a key, an attribute or a constraint. So `the bank answered HTTP 503` has the
group `the bank answered HTTP …`, and the variant `503`.

A workflow that a step has failed is in the group of that step's error. Its variant names the step:
`step charge: 503`.

Bulk actions select tasks by these, so the expressions use ASCII mode, and any change needs a new
version of the rules. None may take more than linear time.
"""

from __future__ import annotations

import re
from typing import Final, NamedTuple

from quorate.base.values.frozen_texts import StepFailure
from quorate.cluster.state_machine.records.error_patterns import first_line, masked, shortened

NO_VARIANT: Final = "-"
STEP: Final = "step "
ANY_STEP: Final = "any step: "
# In a search's work budget, `cause_of` counts this many times as much as finding a pattern.
CAUSE_FACTOR: Final = 3

_IN_ADDRESS: Final = r"[^\s<>()\[\]{},;:=@]"
# A mail address, a URL, or the path after `url: `.
_ADDRESS: Final = re.compile(
    rf"(?<!{_IN_ADDRESS}){_IN_ADDRESS}++(?:@[^\s<>()\[\]{{}},;]++|://\S*+)|(?<=url: )/\S*+",
    re.ASCII,
)
_URL: Final = re.compile(r"(?:://|url: /)\S*+", re.ASCII)
# Up to five digits that are not part of a word, and do not begin a date, a time or a decimal.
_NUMBER: Final = re.compile(r"\d(?<![\w.]\d)\d{0,4}+(?!\w|[-.:/]\d)", re.ASCII)
_NUMBERS_MAX: Final = 16  # Later numbers of a line are not examined.
_LEAD_CHARACTERS_MAX: Final = 24
_PUNCTUATION: Final = " :='\"([<-"
# Any number after a word of `_BEFORE_CODE` is a code. After one of `_BEFORE_STATUS`, only 300 to
# 599 are. Both match suffixes, not whole words: `zipcode` counts as `code`.
_BEFORE_CODE: Final = ("status", "status code", "status_code", "statuscode", "error code", "errno")
_BEFORE_STATUS: Final = (
    "http", "http/1.0", "http/1.1", "http/2", "code", "error", "exception", "occurred", "response",
    "answered", "responded", "replied", "returned", "received", "said", "got", "with", "too many",
)  # fmt: skip
_REASON: Final = re.compile(r" [A-Z][a-z]", re.ASCII)  # As in `503 Service Unavailable`.
_MESSAGE: Final = re.compile(r", b?['\"]")  # As in `(550, b'No such user')` of smtplib and MySQL.
_NAME: Final = re.compile(
    r"(?:KeyError:| key|attribute|constraint|column|relation|field|argument| named?):? "
    r"""(['"`])([^'"`]{1,128}+)\1""",
    re.ASCII,
)


class Cause(NamedTuple):
    """What makes errors the same."""

    group: str
    code: str
    step: str | None = None  # A label. That of a child's step is a path, like `order/charge`.

    @property
    def variant(self) -> str:
        """The step and the code, as users see them."""
        if self.step is None:
            return self.code
        return STEP + self.step if self.code == NO_VARIANT else f"{STEP}{self.step}: {self.code}"

    @property
    def in_any_step(self) -> str:
        """The variant with which a filter selects this code in all steps, and in plain tasks."""
        return ANY_STEP + self.code


def cause_of(error: str | None) -> Cause:
    """The cause of *error*. A group's own text gives that group and no variant."""
    line = first_line(error)
    inner = innermost(line)
    cause = classify(inner)
    return cause if inner == line else cause._replace(step=_step_in(line))


def innermost(line: str) -> str:
    """The first *line* of an error, without what workflows have put around a step's error."""
    return first_line(StepFailure.error_in(line))


def classify(line: str) -> Cause:
    """The cause of a *line* as it stands."""
    group = masked(line)
    if "@" in group or "/" in group:
        group = _ADDRESS.sub("…", group)
    name = _NAME.search(line)
    number = _code_in(_URL.sub("", line) if "/" in line else line)
    code = " ".join([part for part in (number, None if name is None else name[2]) if part])
    return Cause(shortened(group), code or NO_VARIANT, _step_in(line))


def step_label(name: str) -> str:
    """The name of a step without its number, and with `…` for an item such as an order's id."""
    base = name.rpartition("#")[0] or name
    label = masked(base)
    return label if label.strip("…") else base


def _step_in(line: str) -> str | None:
    return "/".join(map(step_label, StepFailure.steps_in(line))) or None


def _code_in(line: str) -> str | None:
    """The first number in *line* that the text around it marks as a status or an error code."""
    for _, found in zip(range(_NUMBERS_MAX), _NUMBER.finditer(line), strict=False):
        number = found[0]
        start, end = found.span()
        before = line[max(0, start - _LEAD_CHARACTERS_MAX) : start]
        # Reduce it to ASCII first, so that `lower` does not depend on Python's Unicode version.
        lead = before.rstrip(_PUNCTUATION).encode("ascii", "replace").decode().lower()
        if lead.endswith(_BEFORE_CODE) or (before.endswith("(") and _MESSAGE.match(line, end)):
            return number
        is_http_status = 300 <= int(number) <= 599
        if is_http_status and (lead.endswith(_BEFORE_STATUS) or _REASON.match(line, end)):
            return number
    return None
