"""Read the text of a CSV cell as a number, a date, a time or a boolean.

It accepts the spellings of spreadsheets and people, but never guesses: text with two meanings is
refused, unless the user has said which notation the file uses. For invalid text, the functions
raise `ValueError` with a message that is meant to be printed after the cell's text.
"""

from __future__ import annotations

import re
from typing import NamedTuple

from quorate.conversion.values import Ambiguous

DATE_ORDERS = ("dmy", "mdy")

# Spreadsheets write booleans in the language of their user.
_TRUE = "true t yes y on 1 wahr ja vrai oui verdadero sí si vero verdadeiro sim waar sant tosi"
_FALSE = "false f no n off 0 falsch nein faux non falso não onwaar nee falskt nej epätosi"
_BOOLEANS = dict.fromkeys(_TRUE.split(), True) | dict.fromkeys(_FALSE.split(), False)

_NUMBER = re.compile(r"([+-]?)([\d.,_]*\d[.,]?)(e[+-]?\d{1,3})?", re.ASCII)
_SPACE_IN_NUMBER = re.compile(r"(?<=\d)[\s'\u2019](?=\d)")
_AMBIGUOUS_NUMBER = re.compile(r"[1-9]\d{0,2}[.,]\d{3}")
_GROUPED = re.compile(r"\d*|[1-9]\d{0,2}(_\d{3})+|[1-9]\d?(_\d\d)+_\d{3}")  # Last: 1,00,000.

_MONTHS = (
    "january", "february", "march", "april", "may", "june",
    "july", "august", "september", "october", "november", "december",
)  # fmt: skip
_CLOCK = (
    r"(?P<hour>\d\d?):(?P<minute>\d\d)(?::(?P<second>\d\d)(?:[.,](?P<fraction>\d+))?)?"
    r" ?(?:(?P<half>[ap])\.?m\.?)? ?(?P<utc>z|utc|gmt)?(?P<offset>[+-]\d\d(?::?\d\d)?)?"
)
_TIME = re.compile(_CLOCK, re.ASCII)
_DAY_AND_TIME = re.compile(rf"(?P<date>.+?)(?:(?:t|,? |, ?){_CLOCK})?", re.ASCII)
_WEEKDAY = r"(?:(?:mon|tue|wed|thu|fri|sat|sun)[a-z]*\.?,? )?"
_DAY = r"(?P<day>\d\d?)(?:st|nd|rd|th|\.)?"
_UNAMBIGUOUS_DATES = (
    re.compile(r"(?P<year>\d{4})([-/.])(?P<month>\d\d?)\2(?P<day>\d\d?)", re.ASCII),
    re.compile(r"(?P<year>(?:19|20)\d\d)(?P<month>\d\d)(?P<day>\d\d)", re.ASCII),
    re.compile(rf"{_WEEKDAY}{_DAY}[ -](?P<month>[a-z]{{3,}})\.?,?[ -](?P<year>\d{{4}})", re.ASCII),
    re.compile(rf"{_WEEKDAY}(?P<month>[a-z]{{3,}})\.? {_DAY},? (?P<year>\d{{4}})", re.ASCII),
)
_YEAR_LAST = re.compile(r"(\d\d?)([-/.]) ?(\d\d?)\2 ?(\d{4})", re.ASCII)
_UNIX_TIME = re.compile(r"\d{9,10}(\.\d+)?|\d{13}", re.ASCII)


class Notation(NamedTuple):
    """What the user has said about the file. None means that both ways are possible."""

    decimal_mark: str | None = None
    date_order: str | None = None


def boolean(text: str) -> bool:
    """Read `true`, `No`, `1`, `WAHR` and the like."""
    value = _BOOLEANS.get(text.casefold())
    if value is None:
        raise ValueError("is not a boolean: write true or false")
    return value


def number(text: str, notation: Notation) -> str:
    """Return the number with a decimal point and without grouping, such as `-1234.50`."""
    normalized = _SPACE_IN_NUMBER.sub("_", text.lower().replace("\N{MINUS SIGN}", "-"))
    match = _NUMBER.fullmatch(normalized)
    if match is None:
        raise ValueError("is not a number")
    sign, digits, exponent = match.groups("")
    mark = notation.decimal_mark or _decimal_mark_in(digits, has_exponent=bool(exponent))
    whole, _, fraction = digits.partition(mark)
    whole = re.sub("[.,]", "_", whole)
    if not _GROUPED.fullmatch(whole) or (fraction and not fraction.isdecimal()):
        stated = f" with the decimal mark {mark!r}" if notation.decimal_mark else ""
        raise ValueError(f"is not a number{stated}")
    return f"{sign}{whole.replace('_', '') or 0}{'.' if fraction else ''}{fraction}{exponent}"


def integer(text: str, notation: Notation) -> int:
    """Read a whole number, which may end with zeros after the decimal mark."""
    normalized = number(text, notation)
    whole, _, fraction = normalized.partition(".")
    if "e" in normalized:  # A spreadsheet writes long numbers with an exponent, and drops digits.
        raise ValueError("may have been rounded: write all its digits")
    if fraction.strip("0"):
        raise ValueError("is not a whole number")
    return int(whole)


def moment(text: str, notation: Notation) -> str:
    """Return a date, with its time if it has one, in ISO 8601. A Unix time stays as it is."""
    if _UNIX_TIME.fullmatch(text):
        return text
    match = _DAY_AND_TIME.fullmatch(" ".join(text.lower().split()))
    assert match is not None
    year, month, day = _parse_date(match["date"], notation)
    date = f"{year}-{month:02}-{day:02}"
    return date if match["hour"] is None else f"{date}T{_format_time(match)}"


def time_of_day(text: str) -> str:
    """Return a time such as `1:30 PM` in ISO 8601."""
    match = _TIME.fullmatch(" ".join(text.lower().split()))
    if match is None:
        raise ValueError("is not a time: write it like 13:30")
    return _format_time(match)


def _decimal_mark_in(digits: str, *, has_exponent: bool) -> str:
    if _AMBIGUOUS_NUMBER.fullmatch(digits) and not has_exponent:
        meanings = f"{digits.replace(',', '.')} or {re.sub('[.,]', '', digits)}"
        raise Ambiguous(f"may mean {meanings}: pass --decimal-mark . or --decimal-mark ,")
    last = max(".,", key=digits.rfind)
    # A mark that occurs several times separates the thousands.
    return last if digits.count(last) <= 1 else ".,".replace(last, "")


def _parse_date(text: str, notation: Notation) -> tuple[str, int, int]:
    for pattern in _UNAMBIGUOUS_DATES:
        if (match := pattern.fullmatch(text)) and (month := _parse_month(match["month"])):
            return match["year"], month, int(match["day"])
    match = _YEAR_LAST.fullmatch(text)
    if match is None:
        raise ValueError("is not a date with a year of four digits: write it like 2030-01-31")
    first, separator, second, year = int(match[1]), match[2], int(match[3]), match[4]
    if notation.date_order is not None:
        is_day_first = notation.date_order == "dmy"
    elif max(first, second) > len(_MONTHS) or first == second:
        is_day_first = first > second
    elif separator == ".":  # Countries that write points put the day first.
        is_day_first = True
    else:
        raise Ambiguous("may begin with the day or the month: pass --date-order dmy or mdy")
    return (year, second, first) if is_day_first else (year, first, second)


def _parse_month(text: str) -> int | None:
    if text.isdecimal():
        return int(text)
    months = enumerate(_MONTHS, start=1)
    return next((month for month, name in months if name.startswith(text)), None)


def _format_time(match: re.Match[str]) -> str:
    hour = int(match["hour"])
    if match["half"] is not None:
        if not 1 <= hour <= 12:
            raise ValueError("is not a time: with AM or PM, the hour is from 1 to 12")
        hour = hour % 12 + (12 if match["half"] == "p" else 0)
    fraction = f".{match['fraction']}" if match["fraction"] else ""
    zone = "Z" if match["utc"] else ""
    if offset := match["offset"]:
        zone = f"{offset[:3]}:{offset[3:].lstrip(':') or '00'}"
    return f"{hour:02}:{match['minute']}:{match['second'] or '00'}{fraction}{zone}"
