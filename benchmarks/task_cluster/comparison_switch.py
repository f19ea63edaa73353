"""Run `quorate`, and let SIGUSR2 switch the comparison of the nodes' hashes off and on again."""

from __future__ import annotations

import signal

from quorate.cli.main import main

if __name__ == "__main__":
    from quorate.cluster.agreement.marks import Marks
    from quorate.cluster.agreement.watchdog import Watchdog

    _others = {(Marks, "entry_applied"): lambda _self: None, (Watchdog, "poll"): lambda _self: None}

    def _switch(_number: int, _frame: object) -> None:
        for (owner, name), other in _others.items():
            _others[owner, name] = getattr(owner, name)
            setattr(owner, name, other)

    signal.signal(signal.SIGUSR2, _switch)
    main()
