"""The observer: polls every node for its view of the cluster and records these observations.

The checkers examine all observations after the run. During the run, an experiment can wait until
the latest views meet a condition, and `changes` describes in words how the views changed. The
module also words roles and replies for the output.
"""

from __future__ import annotations

import asyncio
import contextlib
import json
from collections import Counter
from collections.abc import Callable, Iterable, Iterator, Mapping, Sequence
from typing import Any, Self

import aiohttp

from quorate.chaos.checkers.evidence import Observation
from quorate.chaos.lab.history import Row, Type
from quorate.client.send_once import SentOnce
from quorate.cluster.raft.disk_copies import SKIPPED_TERMS

Views = Mapping[str, Observation | None]  # Each node's latest view, or None if it did not respond.


def changes(before: Views, after: Views) -> Iterator[str]:
    """Yield a sentence for each node whose role, term, leader, reachability or trouble is new."""
    for name, now in after.items():
        was = before.get(name)
        if now is None:
            if was is not None:
                yield f"{name} does not answer"
        elif was is None:
            yield f"{name} answers; it {format_role(now)}"
        elif (now.role, now.term, now.leader) != (was.role, was.term, was.leader):
            if now.term - was.term >= SKIPPED_TERMS and now.cluster_id == was.cluster_id:
                yield f"{name} {term_change(was.term, now.term)}"
            if was.role == "leader" and now.role != "leader":
                yield f"{name} no longer leads; it {format_role(now)}"
            else:
                yield f"{name} {format_role(now)}"
        if now is not None:
            yield from _trouble_changes(was, now)


def term_change(before: int, after: int) -> str:
    """A node's change of term in plain English, without its name."""
    moves = f"moves from term {before} to term {after}"
    if after - before < SKIPPED_TERMS:
        return moves
    return (
        f"{moves}: nodes that start without hearing from a member skip {SKIPPED_TERMS} terms,"
        " which that member may have seen"
    )


def _trouble_changes(was: Observation | None, now: Observation) -> Iterator[str]:
    if was is not None and now.heals > was.heals:
        yield f"{now.node} is healed, and serves again"
    if now.trouble is None or (was is not None and was.trouble == now.trouble):
        return
    if now.is_out_of_service:
        yield f"{now.node} has {now.trouble}, and is out of service"
    else:
        yield f"{now.node} finds no majority of nodes that have the same state"


def format_role(view: Observation) -> str:
    """The node's role in plain English, without its name: `follows node1 in term 3`."""
    if view.role == "leader":
        return f"leads term {view.term}"
    if view.role == "candidate":
        return f"asks for votes in term {view.term}"
    if view.leader is None:
        return "knows no leader"
    return f"follows {view.leader} in term {view.term}"


def contacts(before: Views, after: Views) -> Iterator[str]:
    """Yield a sentence for each node that has lost or gained contact with other nodes."""
    for name, now in after.items():
        was = before.get(name)
        if now is not None and was is not None:
            yield from _contact_changes(was, now)


def _contact_changes(was: Observation, now: Observation) -> Iterator[str]:
    lost = [name for name in was.hears if name not in now.hears]
    gained = [name for name in now.hears if name not in was.hears]
    if lost and not now.hears:
        yield f"{now.node} hears no other node"
    elif lost:
        yield f"{now.node} no longer hears {_join_names(lost)}"
    if gained:
        yield f"{now.node} hears {_join_names(gained)}"


def _join_names(names: Sequence[str]) -> str:
    *rest, last = names
    return f"{', '.join(rest)} and {last}" if rest else last


def format_reply(row: Row) -> str:
    """Describe the reply to a request about a task."""
    if row.type is not Type.OK:
        outcome = "refused" if row.type is Type.FAIL else "outcome unknown"
        return f"{outcome} ({row.value})"
    duplicate = ", duplicate" if row.value.get("duplicate") else ""
    return f"{row.type}, {row.value.get('status') or 'no such task'}{duplicate}"


INTERVAL_SECONDS = 0.1
RESPONSE_SECONDS = 1.0  # Enough for `/cluster`, which a node answers without asking other nodes.
# Nodes ping each other twice a second. A peer that is silent for longer is left out of `hears`.
HEARD_SECONDS = 1.0


class Observer:
    """Polls all nodes and keeps their views of the cluster. Use it as a context manager."""

    def __init__(self, urls: Mapping[str, str], clock: Callable[[], float]) -> None:
        self._urls = urls
        self._clock = clock
        self._pollers: list[asyncio.Task[None]] = []
        self._changed = asyncio.Condition()
        self.newest: dict[str, Observation | None] = dict.fromkeys(urls)
        self.observations: list[Observation] = []
        self.silences: Counter[str] = Counter()  # How often each node did not answer.

    async def __aenter__(self) -> Self:
        self._session = aiohttp.ClientSession(response_class=SentOnce)
        self._pollers = [asyncio.create_task(self._watch(name)) for name in self._urls]
        return self

    async def __aexit__(self, *_error: object) -> None:
        for task in self._pollers:
            task.cancel()
        await asyncio.gather(*self._pollers, return_exceptions=True)
        await self._session.close()

    async def until(
        self, what: str, holds: Callable[[Views], bool], *, timeout_seconds: float = 30.0
    ) -> None:
        """Wait until the predicate *holds* is true for the latest views of the nodes.

        Raises:
            TimeoutError: the predicate did not become true in time. The message includes *what* and
                the latest views.
        """
        try:
            async with asyncio.timeout(timeout_seconds), self._changed:
                await self._changed.wait_for(lambda: holds(self.newest))
        except TimeoutError:
            seen = ", ".join(f"{name}: {_format_view(view)}" for name, view in self.newest.items())
            raise TimeoutError(
                f"timed out after {timeout_seconds:g} s waiting until {what} ({seen})"
            ) from None

    async def next_poll(self) -> Views:
        """Wait until the next poll of any node ends, then return every node's latest view."""
        async with self._changed:
            await self._changed.wait()
        return dict(self.newest)

    async def leader(self, among: set[str] | None = None) -> str:
        """Wait until the newest known term has a leader, and return its name.

        Only the nodes in *among* are considered, by default all.
        """
        await self.until("a node leads", lambda views: leader_of(views, among) is not None)
        name = leader_of(self.newest, among)
        assert name is not None, "the views cannot have changed since `until` found a leader"
        return name

    async def _watch(self, name: str) -> None:
        while True:
            view = None
            with contextlib.suppress(aiohttp.ClientError, TimeoutError, ValueError, KeyError):
                view = await self._poll(name, self._urls[name])
            async with self._changed:
                self.newest[name] = view
                if view is not None:
                    self.observations.append(view)
                else:
                    self.silences[name] += 1
                self._changed.notify_all()
            await asyncio.sleep(INTERVAL_SECONDS)

    async def _poll(self, name: str, url: str) -> Observation:
        timeout = aiohttp.ClientTimeout(total=RESPONSE_SECONDS)
        async with self._session.get(f"{url}/cluster", timeout=timeout) as response:
            body: dict[str, Any] = json.loads(await response.read())
        return Observation(
            at=self._clock(),
            node=name,
            role=body["role"],
            term=body["term"],
            commit_index=body["commit_index"],
            applied_index=body["applied_index"],
            state_hash=body["state_hash"],
            hears=_heard_peers(name, body["members"]),
            leader=body["leader"],
            is_only_member=len(body["members"]) == 1,
            trouble=(body["trouble"] or {}).get("kind"),
            heals=body["heals"],
            cluster_id=body["cluster_id"],
        )


def leader_of(views: Views, among: set[str] | None = None) -> str | None:
    """Return the node in *among* that leads the highest term that these nodes report, or None."""
    candidates = [view for name, view in views.items() if view and (among is None or name in among)]
    newest = max((view.term for view in candidates), default=0)
    leaders = [view.node for view in candidates if view.role == "leader" and view.term == newest]
    return leaders[0] if leaders else None


def hashes_by_index(observations: Iterable[Observation]) -> list[dict[str, str]]:
    """For each applied index that was observed, return the state hashes by node."""
    hashes: dict[int, dict[str, str]] = {}
    for observation in observations:
        hashes.setdefault(observation.applied_index, {})[observation.node] = observation.state_hash
    return list(hashes.values())


def _heard_peers(node: str, members: Iterable[Mapping[str, Any]]) -> tuple[str, ...]:
    return tuple(
        str(member["id"])
        for member in members
        if member["id"] != node
        and member["last_contact"] is not None
        and member["last_contact"] <= HEARD_SECONDS
    )


def _format_view(view: Observation | None) -> str:
    return "no answer" if view is None else f"{view.role} in term {view.term}"
