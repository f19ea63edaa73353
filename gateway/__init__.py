"""The HTTP gateway, and the Python client that calls it.

Programs written for earlier releases import the client's names from here, not from `quorate`.
"""

from typing import TYPE_CHECKING

from quorate import exports

if TYPE_CHECKING:
    from quorate import *  # noqa: F403
else:
    _HOMES = {name: home for name, home in exports.HOMES.items() if not home.startswith("node.")}
    __all__ = exports.starred(_HOMES)  # noqa: PLE0605 - It is a list.

    def __getattr__(name: str) -> object:
        return exports.load(__name__, _HOMES, name)


if __name__ == "gateway":  # Programs written for Quorate 0.1.0 import it by this name.
    from quorate import former_names

    _IS_FORMER_NAME = True
    __path__ = former_names.path_of(__name__, __path__)  # noqa: F405
