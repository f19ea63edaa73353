"""A node's HTTP server, its dashboard, and the proxy `quorate gateway`.

Programs written for earlier releases import the client's names from here, not from `quorate`.
"""

from typing import TYPE_CHECKING

from quorate import exports, former_names

if TYPE_CHECKING:
    from quorate import *  # noqa: F403
else:
    _HOMES = {name: home for name, home in exports.HOMES.items() if not home.startswith("worker.")}
    __all__ = exports.starred(_HOMES)  # noqa: PLE0605 - It is a list.

    def __getattr__(name: str) -> object:
        return exports.load(__name__, _HOMES, name)


former_names.install()
if __name__ == "gateway":  # Programs written for Quorate 0.1.0 import it by this name.
    _IS_FORMER_NAME = True
    __path__ = former_names.path_of(__name__, __path__)  # noqa: F405
