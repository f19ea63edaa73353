"""Join a JavaScript module and all modules that it imports into one script.

A browser then needs one request instead of one for each module. Each module becomes a function, so
that its names do not collide with those of other modules. The function returns the exports of the
module.

Only the syntax that the dashboard's modules use is supported:
`import { a, b as c } from "./file.js";`, and `export` before a `const`, `function` or `class`, each
at the start of a line.
"""

from __future__ import annotations

import posixpath
import re
from collections.abc import Mapping

_IMPORT = re.compile(r'^import \{([^}]*)\} from "(.+)";$', re.MULTILINE)
_EXPORT = re.compile(r"^export (?=(?:const|(?:async )?function|class) (\w+))", re.MULTILINE)
_OTHER = re.compile(r"^(?:import|export)\b.*", re.MULTILINE)


def joined(modules: Mapping[str, str], path: str) -> str:
    """Join *path* and all modules that it imports, in the order in which browsers run them.

    Raises:
        ValueError: a module has an import or export of another form, or imports itself indirectly.
    """
    functions: dict[str, str] = {}
    _add(functions, modules, path, importers=())
    return "const modules = {};\n" + "".join(functions.values())


def _add(
    functions: dict[str, str], modules: Mapping[str, str], path: str, importers: tuple[str, ...]
) -> None:
    if path in importers:
        raise ValueError(f"{path} imports itself: {' → '.join((*importers, path))}")
    if path in functions:
        return

    def imported(found: re.Match[str]) -> str:
        names, file = found.groups()
        other = posixpath.normpath(posixpath.join(posixpath.dirname(path), file))
        _add(functions, modules, other, (*importers, path))
        return f'const {{{names.replace(" as ", ": ")}}} = modules["{other}"];'

    body = _IMPORT.sub(imported, modules[path])
    exports = ", ".join(_EXPORT.findall(body))
    body = _EXPORT.sub("", body)
    if unknown := _OTHER.search(body):
        raise ValueError(f"{path}: this form of import or export is not supported: {unknown[0]}")
    functions[path] = f'modules["{path}"] = (() => {{\n{body}return {{ {exports} }};\n}})();\n'
