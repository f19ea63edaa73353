"""Lets programs import packages of Quorate 0.1.0, such as `gateway`, by their old names.

Wheels install the files of this folder beside the package `quorate`. `quorate_former_names.start`
(PEP 829), or before Python 3.15 the `.pth` file, makes Python call `install` at every startup. To
keep startup fast, this module imports only `sys` and leaves the work to
`quorate/former_names.py`.

The marker PYTEST_DONT_REWRITE in this docstring keeps pytest from warning that it cannot rewrite
this module's assertions.
"""

from __future__ import annotations

import sys

TYPE_CHECKING = False  # Not imported from `typing`, because that import is slow.
if TYPE_CHECKING:
    from collections.abc import Sequence
    from importlib.machinery import ModuleSpec
    from types import ModuleType


class FormerPackages:
    """An import finder for the old names. It comes last, so it never hides another package."""

    @staticmethod
    def find_spec(
        name: str, _path: Sequence[str] | None = None, _target: ModuleType | None = None
    ) -> ModuleSpec | None:
        if name not in {"cluster", "gateway", "node", "chaos"}:
            return None
        from quorate.former_names import package_spec  # noqa: PLC0415 - rarely needed.

        return package_spec(name)


def install() -> None:
    """Add the finder. Python may read a folder's startup files twice."""
    if FormerPackages not in sys.meta_path:
        sys.meta_path.append(FormerPackages)
