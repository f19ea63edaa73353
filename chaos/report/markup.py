"""Safe HTML: everything that is not already `Html` is escaped.

Only this module of the package writes tags.
"""

from __future__ import annotations

import re
from collections.abc import Sequence
from html import escape

# Characters that HTML or UTF-8 does not allow. They are replaced, because a lone surrogate, for
# example, would make writing the file fail.
_UNFIT = re.compile(r"[\x00-\x08\x0b\x0c\x0e-\x1f\x7f-\x9f\ud800-\udfff\ufdd0-\ufdef\ufffe\uffff]")
# Unicode bidirectional controls. They are replaced, because they could also reverse the text of the
# elements that follow.
_BIDI_CONTROLS = re.compile(r"[\u202a-\u202e\u2066-\u2069\u200e\u200f\u061c]")
_REPLACEMENT = "\N{REPLACEMENT CHARACTER}"
_VOID_ELEMENTS = frozenset({"meta", "br", "path", "line", "rect"})


class Html(str):
    """Escaped markup. Only `tag`, `text` and `join` create it."""

    __slots__ = ()


def text(value: object) -> Html:
    """Escape *value* for use in an element or in a quoted attribute."""
    if isinstance(value, Html):
        return value
    valid = _BIDI_CONTROLS.sub(_REPLACEMENT, _UNFIT.sub(_REPLACEMENT, str(value)))
    return Html(escape(valid, quote=True))


def join(*parts: object) -> Html:
    """Concatenate the parts; None is skipped."""
    return Html("".join(text(part) for part in parts if part is not None))


def tag(name: str, /, *children: object, **attributes: object) -> Html:
    """Make an element.

    In attribute names, a trailing underscore is removed and other underscores become hyphens. An
    attribute set to True is written without a value, and one set to None is omitted.
    """
    attrs = "".join(
        f" {_attribute_name(key)}" if value is True else f' {_attribute_name(key)}="{text(value)}"'
        for key, value in attributes.items()
        if value is not None
    )
    if name in _VOID_ELEMENTS:
        return Html(f"<{name}{attrs}>") if name in ("meta", "br") else Html(f"<{name}{attrs}/>")
    return Html(f"<{name}{attrs}>{join(*children)}</{name}>")


def table(
    caption: str, columns: Sequence[str], rows: Sequence[Sequence[object]], **attributes: object
) -> Html:
    """Make a table; the first cell of each row is the row's heading.

    On narrow screens, a `stacked` table shows each row as a block, with the column's name before
    each cell. Explicit ARIA roles ensure that screen readers still treat it as a table.
    """
    heads = [tag("th", column, scope="col", role="columnheader") for column in columns]
    body = [
        tag(
            "tr",
            tag("th", first, scope="row", role="rowheader"),
            *(
                tag("td", cell, role="cell", data_column=column)
                for cell, column in zip(cells, columns[1:], strict=True)
            ),
            role="row",
        )
        for first, *cells in rows
    ]
    inner = tag(
        "table",
        tag("caption", caption),
        tag("thead", tag("tr", *heads, role="row"), role="rowgroup"),
        tag("tbody", *body, role="rowgroup"),
        role="table",
        **attributes,
    )
    return tag("div", inner, class_="scroll", role="region", aria_label=caption, tabindex="0")


def _attribute_name(key: str) -> str:
    return key.rstrip("_").replace("_", "-")
