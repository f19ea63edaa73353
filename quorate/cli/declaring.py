"""Keeps the declarations of a running worker in force, or reports why they are not.

The cluster decides whose turn it is (`owners/in_force.py`), and `applying.py` makes the changes.
Nothing here ever stops the worker.
"""

from __future__ import annotations

import asyncio
import logging
import shlex
from collections.abc import Callable, Collection
from contextlib import suppress

from quorate.base.errors import NotCommitted, OutcomeUnknown
from quorate.base.values.constants import UNDECLARED
from quorate.cli import applying
from quorate.cli.applying import ApplyOptions, StoredCheck
from quorate.cli.type_owners import WORKERS
from quorate.client.client import Client
from quorate.client.errors import RequestRefused
from quorate.worker.loading.declared import Key, Modules, declared_in, digests_in, handlers_of
from quorate.worker.loading.encryption_rules import apply_encryption_rules, rule_digests
from quorate.worker.loading.unserved import listed

POLL_SECONDS = 1.0
RETRY_SECONDS = 5.0  # While there is a problem.
HOLD_SECONDS_MAX = 10.0  # A starting worker then takes tasks, whatever is in force.
WAITING_POLLS_MAX = 600  # A deployment that takes longer is a problem.
TEXT_CHARACTERS_MAX = 1_000
_PREFIX = f"{WORKERS}:"
# The hint must not be `--prune`, after which workers would no longer apply the module.
_REMOVALS = {"limit": "quorate limits delete {}", "queue": "quorate queues set {} --reset"}

log = logging.getLogger(__name__)


class Declarer:
    """Acts for the *modules* of one worker. *command* is what applies them by hand."""

    def __init__(
        self, modules: Modules, command: str, check_stored: StoredCheck | None = None
    ) -> None:
        self.modules, self._command = modules, command
        self._advice = f"`{command}`, with your --application if you give one"
        self._options = ApplyOptions(application=WORKERS, check_stored=check_stored)
        self._own: list[str] | None = None  # The modules that this worker may apply.
        self._digests: dict[str, dict[str, str]] = {}
        self._waiting_polls = 0
        self._is_peer_applying = False
        self._postponed: list[str] | None = None  # The modules of a turn that waits for a rename.
        self._reported = self._logged = ""

    async def set_new_rules(self, client: Client) -> None:
        """Require encryption for the types that are new. Call it before the worker registers.

        An older submitter of any other type may still send plaintext.
        """
        try:
            own = await applying.left_to_workers(client, self.modules)
            handlers = handlers_of({name: self.modules[name] for name in own})
            known = {type_ for worker in await client.workers() for type_ in worker["types"]}
            known |= {rule["type"] for rule in (await client.call("encryption_rules"))["rules"]}
            for type_, handler in handlers.items():
                is_new = handler.require_encryption and type_ not in known
                if is_new and not (await client.tasks_page(type=type_, limit=1))["tasks"]:
                    await apply_encryption_rules(client, {type_: handler})
        except (NotCommitted, OutcomeUnknown):
            raise
        except Exception as error:  # noqa: BLE001 - `follow` reports the missing rules.
            log.debug("cannot set the rules on encryption: %s", error)

    async def follow(
        self, client: Client, current_id: Callable[[], str | None], release: Callable[[], None]
    ) -> None:
        """Run for ever. *current_id* returns the worker's id while it is registered.

        It calls *release* when the worker may take tasks: once what is due has been applied.
        """
        asyncio.get_running_loop().call_later(HOLD_SECONDS_MAX, release)
        is_settled = False  # Its declarations stay in force for as long as its session lasts.
        worker_id = None
        while True:
            if current_id() != worker_id:
                worker_id, self._reported, is_settled = current_id(), "", False
                self._own = self._postponed = None
            if worker_id and not is_settled:
                with suppress(NotCommitted, OutcomeUnknown):
                    is_settled = await self.attempt(client, worker_id)
                    if not self._is_peer_applying:
                        release()
            await asyncio.sleep(RETRY_SECONDS if self._logged or self._postponed else POLL_SECONDS)

    async def attempt(self, client: Client, worker_id: str) -> bool:
        """Apply what is due, and report what is wrong. Returns whether nothing is left to do."""
        try:
            waiting = await self.take_turn(client, worker_id)
            problem = await self._find_problems(client, waiting)
            self._log(logging.WARNING, problem and f"declarations are not in force: {problem}")
        except (NotCommitted, OutcomeUnknown):
            raise
        except Exception as error:  # noqa: BLE001 - The program's code may raise anything.
            if isinstance(error, RequestRefused) and error.code == "worker_lost":
                return False
            waiting = []
            problem = f"they cannot be applied, and `{self._command} --dry-run` says why"
            self._log(logging.WARNING, f"cannot apply the declarations: {error}")
        if problem != self._reported:
            with suppress(RequestRefused):
                text = {"problem": problem[:TEXT_CHARACTERS_MAX]} if problem else {}
                await client.call("report_declarations", {"worker": worker_id, **text})
                self._reported = problem
        return not (problem or waiting or self._reported)

    def _log(self, level: int, message: str) -> None:
        if message and message != self._logged:
            log.log(level, "%s", message)
        self._logged = message

    async def take_turn(self, client: Client, worker_id: str) -> list[str]:
        """Apply the modules whose turn it is, and return those that must wait."""
        self._digests = self._digests or digests_in(self.modules)
        if self._own is None:
            self._own = await applying.left_to_workers(client, self.modules)
        turn = await self._declare(client, worker_id, [])
        if turn["due"]:  # `quorate apply` may have run meanwhile.
            self._own = await applying.left_to_workers(client, self.modules)
            due = [name for name in turn["due"] if name in self._own]
            if await self._apply(client, worker_id, due):
                turn = await self._declare(client, worker_id, due)
        self._is_peer_applying = bool(turn.get("applying"))
        if turn["waiting"] and not self._waiting_polls:
            log.info(
                "the declarations of %s wait for older workers to stop", listed(turn["waiting"])
            )
        self._waiting_polls = self._waiting_polls + 1 if turn["waiting"] else 0
        return [name for names in turn.values() for name in names]

    async def _apply(self, client: Client, worker_id: str, due: list[str]) -> bool:
        """Returns False if a rename must wait. Further calls then leave the other items alone."""
        modules, is_repeated = {name: self.modules[name] for name in due}, due == self._postponed
        changes = await applying.apply_turn(
            client, modules, self._options, worker_id, only_renames=is_repeated
        )
        self._postponed = due if any(map(applying.is_postponed, changes)) else None
        for kind, name, change, note in () if is_repeated and self._postponed else changes:
            if change not in ("unchanged", "adopted", "kept"):
                log.info("%s the %s %s%s", change, kind, name, f" ({note})" if note else "")
            elif change == "kept" and kind != "schedule" and await _is_left(client, kind, name):
                hint = _REMOVALS[kind].format(shlex.quote(name))
                log.info("kept the %s %s (no longer declared; `%s` removes it)", kind, name, hint)
        await _cancel_stranded(client, declared_in(modules))
        return self._postponed is None

    async def _declare(
        self, client: Client, worker_id: str, applied: list[str]
    ) -> dict[str, list[str]]:
        if not self._own:
            return {"due": [], "waiting": []}
        modules = {_PREFIX + name: self._digests[name] for name in self._own}
        body = {"worker": worker_id, "applied": [_PREFIX + name for name in applied]}
        turn = await client.call("declare", body | {"modules": modules})
        return {key: [owner.removeprefix(_PREFIX) for owner in turn[key]] for key in turn}

    async def _find_problems(self, client: Client, waiting: list[str]) -> str:
        problems = []
        if self._waiting_polls > WAITING_POLLS_MAX:
            problems.append(
                f"other workers still have other declarations than {listed(waiting)}. Stop them,"
                f" or run {self._advice}"
            )
        items = rule_digests(handlers_of(self.modules))
        for name in self.modules.keys() - waiting:
            items |= self._digests[name]
        if names := (await client.call("check_declarations", {"items": items}))["unapplied"]:
            problems.append(f"{listed(names)}. Run {self._advice}")
        if self._own and not waiting:
            owners = self._options.owners(self._own)
            problems += [
                f"the code no longer has the schedule {name}, but it still submits tasks. Run"
                f" `quorate schedules delete {shlex.quote(name)}`"
                for schedule in await client.schedules()
                if f"schedule {(name := schedule['name'])}" not in items
                and owners.intersection(schedule["owners"])
                and await _is_left(client, "schedule", name)
            ]
        return "; ".join(problems)


async def _is_left(client: Client, kind: str, name: str) -> bool:
    """Whether nobody declares an item. Another application may have a module of our name."""
    items = {f"{kind} {name}": UNDECLARED}
    return not (await client.call("check_declarations", {"items": items}))["unapplied"]


async def _cancel_stranded(client: Client, declared: Collection[Key]) -> None:
    """Cancel a task that holds up its schedule, and has an earlier type that no worker serves."""
    for schedule in await client.schedules():
        name, last = schedule["name"], schedule["last"]
        if last is None or last["status"] not in ("pending", "retrying"):
            continue
        if Key("schedule", name) not in declared or schedule["overlap"] == "allow":
            continue
        type_ = (await client.task(last["task_id"]))["type"]
        if type_ != schedule["task"]["type"] and not any(
            worker["status"] != "lost" and type_ in (worker["types"] or [type_])
            for worker in await client.workers()
        ):
            await client.cancel(last["task_id"])
            text = "cancelled the task %s, which held up the schedule %s: no worker serves %s"
            log.warning(text, last["task_id"], name, type_)
