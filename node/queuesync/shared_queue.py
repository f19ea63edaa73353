"""The queue that several coordinators share through a Raft log.

Each request is a task in the replicated state machine, with the id that its client chose. So if a
client repeats a request, even through another peer, the request maps to the same task and gets the
same response.
"""

from __future__ import annotations

import asyncio
from collections.abc import Callable

from quorate.base.errors import BodyUnavailable, NotCommitted, OutcomeUnknown
from quorate.base.values.new_task import LEFT_OUT_BITS, NewTask, Policy
from quorate.cluster.replica import Replica
from quorate.cluster.state_machine.commands import Refusal, Refused
from quorate.cluster.state_machine.model import Lease
from quorate.cluster.state_machine.read_only.searches.queries import GetTask, TaskView
from quorate.cluster.state_machine.tasks.commands import Complete, Submit
from quorate.cluster.state_machine.tasks.queries import GetStatus
from quorate.gateway.delivery.notifier import Notifier, Wakeup
from quorate.node.config import Address as Place
from quorate.node.config import parse_address
from quorate.node.queuesync.leader import QUEUE, RequestDispatcher
from quorate.node.queuesync.requests import AnotherRequest, AskLater, Request, RequestOutcome

RETENTION_MS = 3_600_000  # How long responses are kept in case a client repeats a request.
QUORUM_SECONDS = 2.0  # After this time without a leader, clients are told to try another peer.
_POLL_SECONDS = 0.5

_POLICY = Policy(max_attempts=1, retention_ms=RETENTION_MS)
# The content types of a request, a response and an error message.
_DATA = "application/octet-stream"
_RESPONSE = "application/octet-stream"
_FAILURE = "text/plain"


class SharedQueue:
    """One peer's access to the shared queue. Everything runs on the replica's event loop."""

    def __init__(self, replica: Replica, hand_out: Callable[[Request], None]) -> None:
        self._replica = replica
        self._hand_out = hand_out
        self._notifier = Notifier()
        self._dispatcher = RequestDispatcher(replica, self._notifier, self._lease)
        self._pending: dict[str, Request] = {}  # Unanswered requests from this peer's clients.
        self._is_closed = False

    async def run(self) -> None:
        """Follow the cluster's events, and hand out requests while leading, until cancelled."""
        async with asyncio.TaskGroup() as group:
            group.create_task(self._notifier.run(self._replica))
            group.create_task(self._dispatcher.run())

    async def ask(self, request: Request) -> RequestOutcome:
        """Add the request to the log, and wait for its outcome.

        Raises:
            AskLater: this peer cannot answer now. Retry later or on another peer.
            AnotherRequest: there is already a request with this id and different data.
        """
        self._pending[request.id] = request
        try:
            with self._notifier.task_ending(request.id) as wakeup:
                await self._submit(request)
                return await self._wait_for_outcome(request.id, wakeup)
        finally:
            # A retry with the same id may have replaced this entry.
            if self._pending.get(request.id) is request:
                del self._pending[request.id]

    async def settle(self, request: Request, outcome: RequestOutcome) -> bool:
        """Add the outcome to the log, and retry until that succeeds.

        Returns False if the outcome was too late, because another peer got the request's lease.
        """
        content_type = _FAILURE if outcome.is_failure else _RESPONSE
        command = Complete(request.id, request.lease_token, outcome.content, content_type)
        while True:
            try:
                reply = (await self._replica.propose(command)).reply
            except (NotCommitted, OutcomeUnknown):
                await asyncio.sleep(_POLL_SECONDS)
            else:
                return not isinstance(reply, Refused)

    def close(self) -> None:
        """Make all current and later calls of `ask` raise AskLater."""
        self._is_closed = True
        self._notifier.close()

    async def _submit(self, request: Request) -> None:
        task = NewTask.of(
            request.id,
            QUEUE,
            request.received_data,
            _DATA,
            queue=QUEUE,
            policy=_POLICY,
            left_out=LEFT_OUT_BITS["max_attempts"],  # A request runs again if its worker is lost.
            submitted_by=str(Place(*request.client_address)),
        )
        try:
            reply = (await self._replica.propose(Submit((task,)))).reply
        except (NotCommitted, OutcomeUnknown) as error:
            raise AskLater(str(error)) from None
        if isinstance(reply, Refused):
            error_type = AnotherRequest if reply.refusal is Refusal.ID_CONFLICT else AskLater
            raise error_type(reply.detail)

    async def _wait_for_outcome(self, task_id: str, wakeup: Wakeup) -> RequestOutcome:
        loop = asyncio.get_running_loop()
        heard_at = loop.time()
        while not self._is_closed:
            if self._replica.is_out:
                raise AskLater("the coordinator is out of service")
            task = self._replica.machine.answer(GetStatus(task_id, skips_archive=True))
            if task is None or task.status.is_final:
                return await self._outcome(task_id)
            await wakeup.wait(loop.time() + _POLL_SECONDS)
            if self._replica.status().has_quorum:
                heard_at = loop.time()
            elif loop.time() - heard_at > QUORUM_SECONDS:
                raise AskLater(f"no leader for {QUORUM_SECONDS:g} s")
        raise AskLater("the coordinator is stopping")

    async def _outcome(self, task_id: str) -> RequestOutcome:
        try:
            task = (await self._replica.read_now(GetTask(task_id))).value
        except BodyUnavailable as error:
            raise AskLater(str(error)) from None
        if task is None or not task.status.is_final:
            raise AskLater(f"request {task_id} was deleted before it was answered")
        return _outcome_of(task)

    def _lease(self, lease: Lease, task: TaskView) -> None:
        request_id = lease.task_id
        local = self._pending.get(request_id)
        assert task.submitted_by is not None, "a request must have a client address"
        place = parse_address(task.submitted_by)
        request = Request(
            client_socket=local.client_socket if local else None,
            client_address=(place.host, place.port),
            received_data=lease.payload,
            id=request_id,
            lease_token=lease.token,
        )
        self._hand_out(request)


def _outcome_of(task: TaskView) -> RequestOutcome:
    if task.result is not None:
        return RequestOutcome(task.result, is_failure=task.result_content_type == _FAILURE)
    return RequestOutcome((task.error or "the request was cancelled").encode(), is_failure=True)
