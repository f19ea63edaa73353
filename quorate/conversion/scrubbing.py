"""Removes secrets from the texts that leave a worker: errors, tracebacks and log lines.

It never raises: a text that cannot be scrubbed is withheld. Scrub a text before shortening it,
because half of a secret may not be recognized.
"""

from __future__ import annotations

import json
import re
import threading
from collections.abc import Callable, Iterable, Iterator, Sequence
from contextvars import ContextVar
from itertools import pairwise
from typing import Any, TypeVar
from urllib.parse import quote, quote_plus

Encoded = TypeVar("Encoded", str, bytes)

MASK = "***"
CHARACTERS_MIN = 3  # Shorter values occur in most texts by chance.
WORD_CHARACTERS_MAX = 7  # Up to this length, a value is masked only as a whole word.
PART_CHARACTERS = 12  # A part of a value is masked from this length.
_PARTS_MAX = 100_000
_END_CHARACTERS = 8_000  # Parts are taken from this much of each end of a value.
_DEPTH_MAX = 100
# A single word, or a shorter text such as an item's index, may be in a step's name by chance.
_DISTINCT = re.compile(r"(?![A-Za-z_-]+$).{6,200}")
_SEARCHED_FORMS_MAX = 256  # Up to here, searching for each form is quicker than the index.
# A *form* is a way to quote a secret, and its *heads* are its prefixes of these lengths. The index
# leads from each head to the next longer ones, and from the last head to the form.
_HEAD_LENGTHS = tuple(CHARACTERS_MIN << power for power in range(24))
_TEXT_BYTES = 100  # What a text takes in memory besides its characters, roughly.
REPORTED_BYTES_MIN = 2 << 20  # A run masks at least this much of its newest reports.
_OWN_CHARACTERS_MIN = 24  # No node accepts a shorter token, which could occur in data by chance.
_OWN_MAX = 8  # How many versions of a token are masked, if its file is renewed again and again.

# aiohttp's exceptions have the headers of their request in their `repr`.
_HEADERS = re.compile(r"(<CIMultiDict(?:Proxy)?\()(?:.*?(?=\)>)|.*)")
# HTTP libraries quote a header that they refuse, such as a key that ends with a line break. The
# rest of the line is masked, because the message may itself be quoted, or cut off.
_REFUSED_HEADER = re.compile(
    r"(header (?:name|value)(?: surrounded by whitespace)?:? (?=b?\\*['\"])|Header part (?=\()).*"
)
# The `repr` of such an error has the whole text, such as a header that is not in Latin-1.
_UNCODED_TEXT = re.compile(r"(Unicode(?:En|De)codeError\(\\*'[\w-]+\\*', ).*")
# If a password has a character that needs escaping, the parser of its URL quotes a part of it: as
# an invalid token, or as the port, the host or a parameter. These are libpq's and urllib's.
_MISREAD_URL = re.compile(
    r"((?:percent-encoded (?:token|value):|in URI:|URI query parameter:|unexpected spaces found in"
    r"|invalid port number:|Port could not be cast to integer value as|=\\*\" after"
    r"|invalid connection option(?= \S{0,99}://)|invalid integer value(?=.{0,300}\"port)"
    r"|(?:resolve host|host name)(?= \S{0,300}@)) )(?=\\*['\"]).*"
)
_IN_URLS = (
    # postgres://user:password@host. In HTTP, a number and a slash are a port and a path instead.
    re.compile(r"(://(?<!http://)(?<!https://)[^\s/:'\"[]*:)[^\s\"]{1,300}(?=@)"),
    re.compile(r"(https?://[^\s/:'\"[]*:)(?!\d+\b)[^\s\"]{1,300}(?=@)"),
    re.compile(r"(://[^\s/:'\"]*:)[^\s/\"]+(?=@)"),  # Without a slash, at any length.
    re.compile(r"(https?://)[^\s/:@?'\"]+(?=:?@)"),  # https://token@host
    re.compile(  # Also auth[token], and a URL that is the value of another parameter.
        r"((?:[?&#]|%3F|%26)[][\w.%;-]{0,80}(?:token|key|secret|password|passwd|pwd|signature|sig"
        r"|auth|credentials?)(?:(?:[][]|%(?:25)?5[BD])[][\w.%-]{0,80}?)?(?:=|%3D))[^\s&#'\"]+",
        re.IGNORECASE,
    ),
)


class RunSecrets:
    """What one run must not show: its decrypted values, and what the program's scrubbers find."""

    # Defaults of the class, because few runs change them.
    scrubbers: tuple[Callable[[str], str], ...] = ()
    key_id: str | None = None  # Of the first value that the run has decrypted.
    arguments: object = None  # Of a handler with a context, before they are decrypted.
    declared: dict[int, set[str]] | None = None  # See `declare`. The keys are the texts' lengths.
    _known: _SecretTexts | None = None
    _reported: tuple[RunSecrets, ...] = ()  # At most two generations of reports, the newest last.

    @property
    def has_values(self) -> bool:
        """Whether the run has had an encrypted value in clear, and so encrypts untyped ones."""
        return self._known is not None

    def add(self, value: Any) -> None:
        """Mask the texts and numbers in this plain value from now on."""
        known = self._ensure_known()
        texts = (value,) if type(value) is str else _texts_in(value)
        for text in texts:
            known.add(text)

    def declare(self, text: str) -> None:
        """Note that an annotation makes *text* secret, and not only the lack of a type."""
        if _DISTINCT.fullmatch(text):
            vars(self).setdefault("declared", {}).setdefault(len(text), set()).add(text)

    def declared_in(self, name: str) -> Iterator[str]:
        """The declared texts that *name* contains."""
        for length, texts in list((self.declared or {}).items()):
            parts = (name[at : at + length] for at in range(len(name) - length + 1))
            yield from filter(texts.__contains__, parts)

    def reporting(self) -> RunSecrets:
        """Return where to add encrypted output, progress and checkpoints.

        If the newest generation is full, this starts another one and forgets the oldest.
        """
        with self._ensure_known().lock:
            known = self._reported[-1]._known if self._reported else None
            if not self._reported or (known is not None and known.size > REPORTED_BYTES_MIN):
                self._reported = (*self._reported[-1:], RunSecrets())
            return self._reported[-1]

    def _ensure_known(self) -> _SecretTexts:
        # `setdefault` is atomic, and a run may have several threads.
        known: _SecretTexts = self._known or vars(self).setdefault("_known", _SecretTexts())
        return known

    def run(self, function: Callable[[Any], Any], value: Any) -> Any:
        """Call *function* as a part of this run."""
        token = run_secrets.set(self)
        try:
            return function(value)
        finally:
            run_secrets.reset(token)

    def scrub(self, text: str) -> str:
        """Return *text* without the secrets of the run and the worker, and those in requests."""
        text = OWN.scrub(text)
        if "<CIMultiDict" in text:
            text = _HEADERS.sub(rf"\1{MASK}", text)
        if "eader " in text:
            text = _REFUSED_HEADER.sub(rf"\1{MASK}", text)
        if "codeError(" in text:
            text = _UNCODED_TEXT.sub(rf"\1{MASK}", text)
        if "'" in text or '"' in text:
            text = _MISREAD_URL.sub(rf"\1{MASK}", text)
        if self._known is not None:
            known = [run._known for run in (self, *self._reported) if run._known is not None]
            text = _masked(text, (span for texts in known for span in texts.spans(text)))
        if "@" in text or "=" in text or "%3" in text:
            for pattern in _IN_URLS:
                text = pattern.sub(rf"\1{MASK}", text)
        for scrubber in self.scrubbers:
            text = _run_scrubber(scrubber, text)
        return text

    def scrub_value(self, value: Any, around: tuple[int, ...] = ()) -> Any:
        """Return *value* itself if it shows no secret, and otherwise a scrubbed copy or text.

        *around* has the ids of the enclosing containers, because a value may contain itself.
        """
        if value is None or type(value) is bool:
            return value
        if isinstance(value, dict | list | tuple) and id(value) not in around:
            items = [*value, *value.values()] if isinstance(value, dict) else list(value)
            inner = (*around, id(value))
            is_deep = len(inner) > _DEPTH_MAX
            clean = [MASK if is_deep else self.scrub_value(item, inner) for item in items]
            if all(new is old for new, old in zip(clean, items, strict=True)):
                return value
            if isinstance(value, dict):
                count = len(items) // 2  # The keys come first, and then the values.
                pairs = zip(items[:count], clean[:count], strict=True)
                keys = (old if _is_name(old) else new for old, new in pairs)
                return dict(zip(keys, clean[count:], strict=True))
            return clean if isinstance(value, list) else tuple(clean)
        try:
            text = str(value)
        except Exception:  # noqa: BLE001 - The user's class may raise any error.
            return value
        return value if (masked := self.scrub(text)) == text else masked


class OwnSecrets(RunSecrets):
    """The worker's own tokens and encryption keys, which it masks inside and outside of runs."""

    texts: tuple[str, ...] = ()  # The newest first.
    _renewed: frozenset[str] = frozenset()
    _replacements: tuple[Sequence[tuple[Any, Any]], ...] = ((), ())  # For bytes, and for strings.

    def keep(self, *texts: str | None) -> None:
        """Mask these from now on."""
        if new := [text for text in texts if text and text not in self.texts]:
            self._set(*new, *self.texts)

    def renew(self, old: str | None, new: str) -> None:
        """Mask the token *new* too, if it replaces one of the worker."""
        if old in self.texts:
            recent = [new, *(text for text in self.texts if text in self._renewed)]
            self._renewed = frozenset(recent[:_OWN_MAX])
            self._set(new, *(text for text in self.texts if text not in recent[_OWN_MAX:]))

    def _set(self, *texts: str) -> None:
        known = _SecretTexts()
        kept = tuple(text for text in dict.fromkeys(texts) if len(text) >= _OWN_CHARACTERS_MIN)
        for text in kept:
            known.add(text)
        self.texts, self._known = kept, known if kept else None
        pairs = [(text, "*" * len(text)) for text in kept if text.isascii()]
        self._replacements = [(old.encode(), new.encode()) for old, new in pairs], pairs

    def scrub(self, text: str) -> str:
        """Return *text* without these secrets, or parts of them."""
        return text if self._known is None else _masked(text, self._known.spans(text))

    def overwritten(self, encoded: Encoded) -> Encoded:
        """Put asterisks over each secret in an *encoded* value, whose lengths so stay valid."""
        for secret, asterisks in self._replacements[type(encoded) is str]:
            encoded = encoded.replace(secret, asterisks)
        return encoded


OWN = OwnSecrets()
# The worker sets this for each run. Nothing is ever added to the default.
NO_RUN = RunSecrets()
run_secrets: ContextVar[RunSecrets] = ContextVar("quorate.run_secrets", default=NO_RUN)


def scrubbed(text: str) -> str:
    """Return *text* as the current run may show it."""
    return run_secrets.get().scrub(text)


def remember(value: Any, key_id: str | None = None) -> None:
    """Mask a plain value in the current run, if there is one. The key *key_id* has decrypted it."""
    if (secrets := run_secrets.get()) is not NO_RUN:
        secrets.add(value)
        secrets.key_id = secrets.key_id or key_id


class _SecretTexts:
    """The texts of encrypted values. They are indexed only when something is scrubbed."""

    def __init__(self) -> None:
        self.size = 0  # About the memory of the texts.
        self.lock = threading.RLock()  # Reentrant, because a finalizer may log at any time.
        self._texts: set[str] = set()
        self._in_order: list[str] = []
        self._indexed = 0  # How many texts of `_in_order` are in the three fields below.
        self._forms: set[str] = set()
        self._lengths: dict[str, tuple[int, ...]] = {}  # Of the longer forms and heads, by head.
        self._parts: set[str] = set()  # The forms' substrings of `PART_CHARACTERS`.

    def add(self, text: str) -> None:
        if text not in self._texts:
            self._texts.add(text)
            self._in_order.append(text)
            self.size += len(text) + _TEXT_BYTES

    def spans(self, text: str) -> Iterator[tuple[int, int]]:
        """Where *text* shows a value, or a part of one."""
        self._index()
        is_few = len(self._forms) <= _SEARCHED_FORMS_MAX
        matches = self._searched(text) if is_few else self._looked_up(text)
        for start, end in matches:
            is_word = not (text[start - 1 : start].isalnum() or text[end : end + 1].isalnum())
            if is_word or end - start > WORD_CHARACTERS_MAX:
                yield start, end
        if not self._parts:
            return
        # Python and pydantic shorten the values that they quote. Only the ends of a text are kept.
        for start in _starts_in(text):
            if text[start : start + PART_CHARACTERS] in self._parts:
                yield start, start + PART_CHARACTERS

    def _searched(self, text: str) -> Iterator[tuple[int, int]]:
        for form in filter(text.__contains__, list(self._forms)):
            start = text.find(form)
            while start >= 0:
                yield start, start + len(form)
                start = text.find(form, start + len(form))

    def _looked_up(self, text: str) -> Iterator[tuple[int, int]]:
        """Like `_searched`, at a cost that does not grow with the number of forms."""
        for start in range(len(text)):
            lengths = [CHARACTERS_MIN]
            for length in lengths:  # The list grows.
                if start + length <= len(text):
                    piece = text[start : start + length]
                    if piece in self._forms:
                        yield start, start + length
                    lengths += self._lengths.get(piece, ())

    def _index(self) -> None:
        with self.lock:
            count = len(self._in_order)
            for text in self._in_order[self._indexed : count]:
                if len(text.strip()) >= CHARACTERS_MIN:
                    for form in _forms_of(text):
                        self._add_form(form)
            self._indexed = count

    def _add_form(self, form: str) -> None:
        self._forms.add(form)
        steps = [length for length in _HEAD_LENGTHS if length < len(form)]
        for length, longer in pairwise([*steps, len(form)]):
            if longer not in (known := self._lengths.get(form[:length], ())):
                self._lengths[form[:length]] = (*known, longer)
        if len(self._parts) < _PARTS_MAX:
            self._parts.update(form[at : at + PART_CHARACTERS] for at in _starts_in(form))


def _masked(text: str, spans: Iterable[tuple[int, int]]) -> str:
    pieces: list[str] = []
    at = 0
    for start, end in sorted(spans):
        if start > at or not pieces:
            pieces += (text[at:start], MASK)
        at = max(at, end)
    return "".join(pieces) + text[at:]


def _starts_in(text: str) -> Iterator[int]:
    """The indexes at which a part can start, within `_END_CHARACTERS` of either end."""
    count = len(text) - PART_CHARACTERS + 1
    yield from range(min(count, _END_CHARACTERS))
    yield from range(max(count - _END_CHARACTERS, _END_CHARACTERS), count)


def _forms_of(text: str) -> set[str]:
    """The usual ways in which a message quotes *text*."""
    forms = {text.strip(), repr(text)[1:-1]}
    if len(text) <= _END_CHARACTERS:
        raw = text.encode(errors="replace")
        forms |= {json.dumps(text)[1:-1], repr(raw)[2:-1], quote(raw), quote_plus(raw)}
    return forms


def _texts_in(value: Any) -> Iterator[str]:
    if isinstance(value, dict):
        for key, item in value.items():
            if not _is_name(key):
                yield str(key)
            yield from _texts_in(item)
    elif isinstance(value, list | tuple):
        for item in value:
            yield from _texts_in(item)
    elif isinstance(value, bytes):
        yield from (value.decode(errors="replace"), repr(value)[2:-1])
    elif value is not None and type(value) is not bool:
        yield str(value)


def _is_name(key: object) -> bool:
    """Whether the key of a dict looks like the name of a field, and not like data."""
    return isinstance(key, str) and key.isidentifier() and key.islower()


def _run_scrubber(scrubber: Callable[[str], object], text: str) -> str:
    try:
        result = NO_RUN.run(scrubber, text)  # If it logs, it must not be called for its own line.
    except BaseException as error:  # noqa: BLE001 - Its message may quote the text.
        return f"text withheld, because a scrubber raised {type(error).__name__}"
    if not isinstance(result, str):
        return f"text withheld, because a scrubber returned {type(result).__name__}, not str"
    return result
