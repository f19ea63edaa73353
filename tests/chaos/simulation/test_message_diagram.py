"""The diagram of messages: every label can be read, and every colour is explained."""

from __future__ import annotations

from itertools import combinations
from xml.etree import ElementTree as ET

import pytest

from quorate.chaos.simulation.message_diagram import GROUPS, Arrow, Mark, draw
from quorate.chaos.simulation.plan import draw as plan_of
from quorate.chaos.simulation.runner import Simulation
from quorate.chaos.simulation.trace import Recorder

NAMES = ("node1", "node2", "node3")
SVG = "{http://www.w3.org/2000/svg}"
LETTER = 6.5  # More than the average width of a letter.


def parsed(svg: str) -> ET.Element:
    return ET.fromstring(svg)  # noqa: S314 - Our own drawing.


def texts(svg: str) -> list[tuple[float, float, float, str]]:
    """The left and right edge, the height and the text of every label."""
    found = []
    for each in parsed(svg).iter(f"{SVG}text"):
        text, x = each.text or "", float(each.attrib["x"])
        width = len(text) * LETTER
        left = {"label": x - width / 2, "name": x - width / 2, "time": x - width}
        begin = left.get(each.attrib["class"], x)
        found.append((begin, begin + width, float(each.attrib["y"]), text))
    return found


def drawn(*arrows: Arrow, marks: tuple[Mark, ...] = ()) -> str:
    return draw(NAMES, arrows, marks, since=1.0, until=2.0)


@pytest.mark.long
def test_no_label_covers_another_in_a_busy_run() -> None:
    simulation = Simulation(plan_of(3, nodes=3))
    recorder = Recorder(simulation, since=2.0, until=3.0)
    simulation.run_quietly()

    labels = texts(recorder.svg())

    assert len(labels) > 50
    for one, other in combinations(labels, 2):
        is_beside = one[1] <= other[0] or other[1] <= one[0]
        assert is_beside or abs(one[2] - other[2]) >= 11, (one, other)


def test_a_repeated_message_is_drawn_once_until_something_happens() -> None:
    sent = [Arrow(1 + n / 100, 1 + n / 100, "node1", "node2", "heartbeat") for n in range(5)]

    told = [text for *_place, text in texts(drawn(*sent, marks=(Mark(1.025, "node3 is up"),)))]

    assert "heartbeat, 3 times" in told
    assert "heartbeat, 2 times" in told


def test_the_legend_explains_the_groups_that_occur() -> None:
    told = [text for *_place, text in texts(drawn(Arrow(1, 1, "node1", "node2", "pre_vote")))]

    assert GROUPS["votes"].text in told
    assert GROUPS["signs"].text not in told


def test_a_node_that_led_before_is_drawn_as_the_leader() -> None:
    svg = drawn(marks=(Mark(0.5, "node2 leads term 3"), Mark(1.5, "node2 is down: kill")))
    classes = [each.get("class") for each in parsed(svg).iter(f"{SVG}path")]

    assert classes[2:] == ["leads", "runs", "down", "runs"]  # The first two belong to the legend.
