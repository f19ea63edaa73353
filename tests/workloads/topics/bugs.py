"""Planted bugs in topics."""

from __future__ import annotations

from contextlib import ExitStack
from typing import Any

from quorate.chaos.simulation.bugs.patching import planted, replace
from quorate.cluster.topics import buffer, relay
from quorate.cluster.topics.buffer import MessageBuffer, Page

PROFILE = "flooded"
ENDLESS = 1 << 40


def _change_pages(stack: ExitStack, change: Any) -> None:
    replace(stack, MessageBuffer, "page", lambda page: lambda *args: change(page(*args)))


@planted("topics-before-raft", removes="Raft waits behind one small piece at most", profile=PROFILE)
def _topics_before_raft(stack: ExitStack) -> None:
    replace(stack, relay, "PIECE_BYTES", lambda _: ENDLESS)


@planted("topics-never-dropped", removes="a congested link drops messages", profile=PROFILE)
def _topics_never_dropped(stack: ExitStack) -> None:
    replace(stack, relay, "UNSENT_BYTES_MAX", lambda _: ENDLESS)


@planted("topics-kept", removes="a node forgets old messages", profile=PROFILE)
def _topics_kept(stack: ExitStack) -> None:
    replace(stack, buffer, "BUFFER_BYTES_MAX", lambda _: ENDLESS)


@planted("link-gaps-hidden", removes="subscribers learn what a link has lost", profile=PROFILE)
def _link_gaps_hidden(stack: ExitStack) -> None:
    replace(stack, relay, "GAP", lambda gap: gap._replace(topic="unread"))


@planted("gaps-hidden", removes="a page says that it follows a gap", profile=PROFILE)
def _gaps_hidden(stack: ExitStack) -> None:
    _change_pages(stack, lambda page: page._replace(follows_gap=False))


@planted("messages-repeated", removes="a page begins after the last one", profile=PROFILE)
def _messages_repeated(stack: ExitStack) -> None:
    def change(page: Page) -> Page:
        return page._replace(next=page.next - (len(page.messages) > 1))

    _change_pages(stack, change)
