"""A worker's session with the cluster: its registration, leases and outcomes to report.

It is a sans-I/O state machine without sockets or asyncio tasks. `worker.py` calls a method for each
event, and then performs the resulting actions in order. The session uses its clock only to measure
how long tasks wait and run, and to notice stalls. Only the cluster decides that a lease has
expired.

The worker asks for tasks with an *offer*: a call that says how many slots it has available.

In a *stall*, the worker's loop does not run: it is blocked, or its process or host is suspended.
The cluster may then revoke or cancel leases that wait in the worker or unread in its socket. So
after a stall, the worker offers no slots, and gives back every lease instead of starting it. The
reply to that offer arrives behind all the old leases, and then the worker offers its slots again.

Calls without a response are repeated on the next connection. This is safe because calls are
idempotent: each one sets an absolute value or carries a lease token.
"""

from __future__ import annotations

import logging
import math
from collections.abc import Callable, Collection, Iterable, Sequence
from dataclasses import replace
from typing import Any

from quorate.base.values.step_values import NEWEST_REPLAY
from quorate.worker.cancellation import StopReason
from quorate.worker.outcomes import TIMED_OUT, Outcome
from quorate.worker.session.actions import NOW, Action, Ask, Calls, Joined, MoveOn, Object, TimeOut
from quorate.worker.session.description import Description
from quorate.worker.session.held_leases import LOST, REPORTING, RUNNING, HeldLeases, Hold
from quorate.worker.session.overdue_leases import OverdueLeases
from quorate.worker.session.prefetch import Prefetcher
from quorate.worker.session.slots import Slots

log = logging.getLogger(__name__)

AGAIN_SECONDS = 0.5  # The delay before repeating a call that a busy node rejected.
TICK_SECONDS = 0.25  # The interval between calls of `Session.tick`.
STALL_SECONDS = 1.0  # So long without a tick is a stall.
_INVALID = 422
_FULL = 429
_FAILED = 500  # Calls that get this status or a higher one are repeated on another node.
_SESSION_OVER = frozenset({"worker_unknown", "worker_lost"})


class Session:
    """One worker's leases and slots, across all its connections and registrations."""

    def __init__(
        self,
        description: Description,
        new_id: Callable[[], str],
        clock: Callable[[], float] = lambda: 0.0,
    ) -> None:
        self.calls = Calls()
        self._clock = clock
        self.slots = Slots(description.slots, description.async_types)
        self._prefetch = Prefetcher(self.slots, is_enabled=description.lease_ahead)
        self.leases = HeldLeases(self.slots, self.calls, clock, self._prefetch)
        self.worker_id = ""
        self.heartbeat_seconds: float | None = None  # None until registered.
        self.has_left = False
        self.is_held = False  # It takes no tasks until `release`.
        self.stalls_at = math.inf  # When the lack of a tick becomes a stall.
        self.refused: tuple[int, Object] | None = None  # Status and body of a failed registration.
        self._declared = description
        self._description = description  # Without what the current node has refused.
        self._overdue = OverdueLeases()
        # The timeouts that `give_up` must report before the worker leaves, by lease token.
        self._last_failures: dict[int, Object] = {}
        self._new_id = new_id
        self._has_given_up = False  # If true, deregister at once, even while handlers still run.
        self._is_stop_requested = False
        self._is_leaving = False  # `leave` was sent on this connection.
        self._epoch = 0  # The sequence number of the latest offer of slots.
        # How many slots the worker last offered to the cluster; None before its first offer.
        self._offered: int | None = None
        # Whether the cluster has accepted the latest offer of slots.
        self._is_offer_accepted = False
        # The last lease that this connection has delivered, and when.
        self._arrived_token, self._arrived_at = 0, -math.inf
        # Until an offer on this connection is accepted, a missing lease was lost with the last one.
        self._may_name_arriving = False
        self._has_stalled = False  # True until an offer from after the stall is answered.

    @property
    def is_draining(self) -> bool:
        """Whether the worker accepts no new tasks."""
        return self.leases.is_draining

    @property
    def is_idle(self) -> bool:
        """Whether no task is running and all outcomes are reported."""
        return not self.leases

    @property
    def tokens(self) -> tuple[int, ...]:
        """The tokens of the leases that it holds, and of lost ones whose handlers still run."""
        return tuple(self.leases)

    @property
    def unreported(self) -> tuple[int, ...]:
        """The tokens of the leases whose last report the cluster has not confirmed yet."""
        return self.leases.with_hold(REPORTING)

    @property
    def blocked(self) -> frozenset[int]:
        """A token for each slot whose leases are lost, but whose handler has not stopped yet."""
        return self.leases.slots(LOST) - self.leases.slots(RUNNING)

    def holds_only(self, tokens: frozenset[int]) -> bool:
        """Whether the worker still holds leases, and all of them are in the slots *tokens*."""
        return bool(self.leases) and tokens >= self.leases.slots(*Hold)

    def arriving_after(self, seconds_since_part: float) -> int | None:
        """The last lease that has arrived, if the connection is still delivering.

        The cluster revokes a missing lease after a heartbeat interval. A connection that has lost
        it has been silent for that long, so this delays no such revocation.
        """
        silence = min(seconds_since_part, self._clock() - self._arrived_at)
        is_delivering = silence < (self.heartbeat_seconds or 0) / 2
        return self._arrived_token if is_delivering and self._may_name_arriving else None

    def take_actions(self) -> list[Action]:
        """Return the pending actions in order, and clear the list. A stall undoes all starts."""
        if self._clock() >= self.stalls_at:  # The overdue tick may come after the socket's turn.
            self.tick()
        if self._has_stalled:
            self.leases.return_unstarted()
        actions, self.calls.actions = self.calls.actions, []
        return actions

    def tick(self) -> None:
        """Note that the worker's loop runs. If it has stalled, stop asking for tasks."""
        now = self._clock()
        stalled_at, self.stalls_at = self.stalls_at, now + STALL_SECONDS
        if now >= stalled_at:
            self._on_stall(now - stalled_at + STALL_SECONDS)
        self._time_out(now)

    def _time_out(self, now: float) -> None:
        if self._overdue.tokens and now < self.stalls_at:  # Otherwise the next tick does it.
            self.calls.actions += map(TimeOut, self._overdue.take_due(self.leases.running(), now))

    def _on_stall(self, seconds: float) -> None:
        self._has_stalled = True
        self._overdue.note_stall(self.leases.with_hold(RUNNING), seconds)
        if self._offered is not None and not self.is_draining:
            # The offer goes first, or each outcome would bring a task that must go back.
            others, self.calls.actions = self.calls.actions, []
            self._offer()
            self.calls.actions += others

    # The connection.

    def connected(self) -> None:
        """Handle a new connection: register or ask for tasks, and repeat the unanswered calls."""
        self.calls.connection += 1
        self.calls.is_connected = True
        self._is_leaving = self._may_name_arriving = False
        self._arrived_token, self._arrived_at = 0, -math.inf
        self._description = replace(self._declared, replay=NEWEST_REPLAY)
        if self.heartbeat_seconds is None:
            self._register()
        else:
            self._offer()
        self._announce_stop()
        self.leases.report_again()
        self._report_last_failures()
        self._leave_if_done()

    def disconnected(self) -> None:
        """Stop sending calls. The next call of `connected` repeats the unanswered ones."""
        self.calls.is_connected = False

    def pushed(self, kind: str, content: Any) -> None:
        """Handle a message that the node pushed. Unknown kinds are ignored."""
        if kind == "leased":
            self.leases.accept(content)
            if content:
                self._arrived_token, self._arrived_at = content[-1]["lease_token"], self._clock()
        elif kind == "orders":
            self.ordered(content)
        elif kind == "gone":
            self._register_again()
        elif kind == "leaving":
            self.calls.actions.append(MoveOn(str(content or "the node is stopping")))

    def ordered(self, orders: Object) -> None:
        """Stop the tasks that the cluster calls lost, cancelled or overdue. Drain if it asks."""
        self._lose(orders["lost"])
        if orders["cancel"]:
            self.leases.cancel(frozenset(orders["cancel"]))
        if "overdue" in orders:
            self._overdue.tokens.update(orders["overdue"])
            self._time_out(self._clock())
        if orders["drain"]:
            self.drain()

    def ended(self, worker_id: str) -> None:
        """Register again, because the cluster has ended the session of *worker_id*."""
        if worker_id == self.worker_id:
            self._register_again()

    def replied(self, ask: Ask, status: int, value: Object) -> None:
        """Handle the response to a call. If there was no response, *status* is 503."""
        if ask.connection != self.calls.connection or not self.calls.is_connected:
            return
        if status >= _FAILED and not (status == _FAILED and self.leases.breaks_nodes(ask)):
            self.calls.actions.append(MoveOn(value.get("detail", f"HTTP status {status}")))
        elif status == _FULL and ask.name != "progress":
            self._ask_again(ask)
        elif status == _INVALID and _refuses_newest_replay(ask, value):
            self._ask_as_last_release(ask)
        elif ask.name == "register":
            self._registered(ask, status, value)
        elif ask.name == "leave":
            self.has_left = True
        elif ask.name == "heartbeat":
            self._start_replied(ask, status, value)
        elif ask.name == "complete_batch":
            self.leases.batch_replied(ask, status, value)
            self._leave_if_done()
        elif ask.name == "fail" and ask.token is None:
            self._last_failures.pop(ask.body["lease_token"], None)
            self._leave_if_done()
        elif ask.token is None:  # A call about the worker: an offer, `drain` or `announce_stop`.
            self._offer_replied(ask, status, value)
        else:
            self.leases.replied(ask.token, ask, status, value)
            self._leave_if_done()

    # Running tasks.

    def _start_replied(self, ask: Ask, status: int, value: Object) -> None:
        """Start the tasks whose start the cluster has stored, or else give them back."""
        is_stored = status < 400 and not (value["lost"] or value["cancel"])
        self.leases.end_starting(ask.body["starting"][0], may_start=is_stored)

    def progressed(self, token: int, value: Any) -> None:
        self.leases.progress(token, value)

    def finished(self, token: int, outcome: Outcome) -> None:
        """Report the outcome of a task, unless its lease is lost, and start the next task."""
        if not self.leases.finish(token, outcome):
            self._offer_if_changed()
            self._leave_if_done()
        if self._prefetch.has_changed:
            self._offer_prefetch()

    def stop_reason(self, token: int) -> StopReason:
        """Why the action `Stop` stops the run of this lease."""
        return "shutdown" if self._has_given_up else self.leases.stop_reason(token)

    def return_overdue(self) -> float:
        """Give tasks that have waited too long for a slot back to the cluster.

        Returns the number of seconds after which to call this method again, or 0 if no task waits.
        """
        seconds = self.leases.return_overdue(self._clock())
        self._offer_prefetch()
        return seconds

    # Stopping.

    def stop(self) -> None:
        """Drain because the program was asked to stop, which means that a kill may follow.

        A drain for any other reason must not call this: a task may be that reason.
        """
        if not self._is_stop_requested:
            self._is_stop_requested = True
            self._announce_stop()
        self.drain()

    def _announce_stop(self) -> None:
        """Keep the cluster from blaming the tasks for a kill."""
        if self._is_stop_requested and self.heartbeat_seconds is not None and not self.is_idle:
            self.calls.ask("announce_stop", {"id": self.worker_id})

    def drain(self) -> None:
        """Accept no new tasks, and deregister once the last outcome is reported."""
        if self.is_draining:
            return
        self.leases.is_draining = True
        self._offer_if_changed()
        self.leases.return_starting()
        self.leases.return_waiting()
        if self.calls.is_connected and self._offered is not None and not self.is_idle:
            # The worker can stop without this call. It only lets users see that the worker is
            # stopping.
            self.calls.ask("drain", {"id": self.worker_id})
        self._leave_if_done()

    def give_up(self, timed_out: Collection[int] = ()) -> tuple[int, ...]:
        """Stop all tasks and deregister, so that the cluster requeues them.

        The leases *timed_out* fail instead. Returns the tokens of the others that were running.
        """
        self.leases.is_draining = True
        self._has_given_up = True
        failure = {"error": TIMED_OUT.error, **(TIMED_OUT.cause or {})}
        for token, held in self.leases.running().items():
            if token in timed_out:
                self._last_failures[token] = {"id": held.task_id, "lease_token": token, **failure}
        self._report_last_failures()
        tokens = self._lose(self.leases)
        self._leave_if_done()
        return tuple(token for token in tokens if token not in timed_out)

    def _report_last_failures(self) -> None:
        for body in self._last_failures.values():
            self.calls.ask("fail", body)

    # Registration and free slots.

    def release(self) -> None:
        """Begin to take tasks."""
        self.is_held = False
        self._offer_if_changed()

    def _register(self) -> None:
        if self.is_draining:
            return
        self.worker_id = self.worker_id or self._new_id()
        self.calls.ask("register", self._description.registration(self.worker_id))

    def _registered(self, ask: Ask, status: int, value: Object) -> None:
        if ask.body["id"] != self.worker_id:
            return
        if status < 400:
            sent = ask.body.get("options") or {}
            if ignored := [type_ for type_ in value.get("ignored_options", ()) if sent.get(type_)]:
                log.warning(
                    "tasks that are submitted by name do not get the @task options of %s, because"
                    " this worker's token is limited to queues, or may not submit what `notify`"
                    " names: run `quorate apply` with a token for all queues",
                    ", ".join(ignored),
                )
            self.heartbeat_seconds = value["heartbeat_seconds"]
            self.leases.worker_id = self.worker_id
            self.calls.actions.append(Joined(self.worker_id, value["heartbeat_seconds"]))
            self._epoch = 0
            self._offer()
            self._leave_if_done()
        elif value.get("code") in _SESSION_OVER:
            self._register_again()
        elif status == _INVALID and ask.body.get("options") and _is_about_options(value):
            self._register_without(value["errors"])
        else:
            self.refused = (status, value)

    def _register_without(self, errors: Sequence[Object]) -> None:
        """Register again without the options of `@task` that caused *errors*.

        The worker can run without these options, because they are only defaults for tasks that
        other programs submit.
        """
        if not errors:
            self._description = self._description.without(None)
        for error in errors:
            log.warning("ignoring an option of @task: %s %s", error["field"], error["message"])
            self._description = self._description.without(error["field"])
        self._register()

    def _register_again(self) -> None:
        """Stop the tasks of the ended session, and register with a new id."""
        if self._is_leaving:
            self.has_left = True
            return
        log.warning("the cluster ended session %s: stopping its tasks", self.worker_id)
        self.worker_id = ""
        self.heartbeat_seconds = None
        self._offered = None
        self._is_offer_accepted = False
        self._lose(self.leases)
        self._register()
        self._leave_if_done()

    @property
    def _free_slots(self) -> int:
        """How many slots to offer to the cluster.

        A task whose lease is lost occupies its slot until its handler has stopped.
        """
        if self.is_draining or self._has_stalled or self.is_held:
            return 0
        return max(0, self._description.slots - len(self.blocked))

    def _offer_if_changed(self) -> None:
        if self._offered is not None and self._offered != self._free_slots:
            self._offer()

    def _offer_prefetch(self) -> None:
        """Tell the cluster if the number of tasks to prefetch has changed."""
        if self._prefetch.has_changed and self._is_offer_accepted and not self.is_draining:
            # Do not send the list of held leases, because it would lack the leases that are still
            # on their way to the worker. The node already knows which leases it has sent.
            self._offer(lists_leases=False)

    def _offer(self, *, after_seconds: float = NOW, lists_leases: bool = True) -> None:
        self._epoch += 1
        self._offered = self._free_slots
        self._is_offer_accepted = self._prefetch.has_changed = False
        body: dict[str, Any] = {"id": self.worker_id, "epoch": self._epoch, "slots": self._offered}
        if lists_leases:
            body["lease_tokens"] = self.tokens
            if self._may_name_arriving:
                body["arriving_after"] = self._arrived_token
            # The rules at the registration may have lacked the newest version of replays.
            body["steps"] = True
            body |= self._description.abilities()
            if self._description.takes_large:
                body["large"] = True
        if self._prefetch.counts:
            body["ahead"] = dict(self._prefetch.counts)
            body["ahead_timeouts"] = True
        if self._description.batches:
            body["batches"] = self._description.batches
        self.calls.ask("offer", body, after_seconds=after_seconds)

    def _offer_replied(self, ask: Ask, status: int, value: Object) -> None:
        """Handle a reply about the worker."""
        code = value.get("code")
        self._may_name_arriving |= ask.name == "offer" and status < 400
        if code in _SESSION_OVER:
            self.ended(ask.body["id"])
        elif code == "offer_superseded" and self._is_newest(ask):
            self._offer()
        elif ask.name == "offer" and self._is_newest(ask):
            if status < 400:
                self._is_offer_accepted = True
            if self._has_stalled:  # All leases from before the stall have arrived by now.
                self._has_stalled = False
                self.leases.return_waiting()
                self._offer_if_changed()
            self._offer_prefetch()

    def _is_newest(self, offer: Ask) -> bool:
        return (offer.body["id"], offer.body["epoch"]) == (self.worker_id, self._epoch)

    def _leave_if_done(self) -> None:
        if self._has_given_up or (self.is_draining and self.is_idle):
            self._leave()

    def _leave(self) -> None:
        if self.heartbeat_seconds is None:
            self.has_left = True  # The worker is not registered.
        elif not (self._is_leaving or self._last_failures):
            self._is_leaving = self.calls.is_connected  # Without a connection, nothing is sent.
            self.calls.ask("leave", {"id": self.worker_id})

    def _lose(self, tokens: Iterable[int]) -> tuple[int, ...]:
        """Handle the loss of these leases. Return the tokens of the tasks that are stopped."""
        lost = self.leases.lose(tokens)
        self._offer_if_changed()
        return lost

    def _ask_as_last_release(self, ask: Ask) -> None:
        """Repeat a registration or an offer with the version of replays that the node knows."""
        self._description = replace(self._description, replay=NEWEST_REPLAY - 1)
        if ask.name == "register":
            self._register()
        elif self._is_newest(ask):
            self._offer()

    def _ask_again(self, ask: Ask) -> None:
        """Repeat a call after a delay.

        An offer of slots is repeated only if it is the latest one, and then with the current list
        of leases.
        """
        if ask.name != "offer":
            self.calls.ask(ask.name, ask.body, ask.token, after_seconds=AGAIN_SECONDS)
        elif self._is_newest(ask):
            self._offer(after_seconds=AGAIN_SECONDS)


def _is_about_options(problem: Object) -> bool:
    return all(error["field"].startswith("options") for error in problem["errors"])


def _refuses_newest_replay(ask: Ask, problem: Object) -> bool:
    """Whether a node of the last release has refused a registration or an offer for that."""
    is_newest = ask.name in ("register", "offer") and ask.body.get("replay") == NEWEST_REPLAY
    return is_newest and any(error["field"] == "replay" for error in problem.get("errors", ()))
