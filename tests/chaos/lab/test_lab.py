"""The checkers get the requests of the experiment's clients, and not the lab's own."""

from __future__ import annotations

from quorate.chaos.lab.history import Type
from quorate.chaos.lab.lab import Lab
from quorate.chaos.lab.observer import Observer
from quorate.chaos.lab.recording_client import Process


class Target:
    """A target without processes."""

    nodes = workers = ()


def test_a_marker_stays_hidden_after_its_first_request_got_no_answer() -> None:
    lab = Lab(Target())  # type: ignore[arg-type]  # The fake has all that is used here.
    lab.observer = Observer({}, lab.now)
    for process in (Process("marker"), Process("client0")):
        for type_ in (Type.INFO, Type.OK):
            lab.recorder.end(lab.recorder.invoke(process.name, "submit", {}, request_id=""), type_)
            process.retire()

    assert [row.process for row in lab.evidence().rows] == ["client0", "client0#1"]
