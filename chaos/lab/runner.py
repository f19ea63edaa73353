"""Run an experiment: start the cluster, run its steps, undo the faults, and check the results."""

from __future__ import annotations

import asyncio
import tempfile
import time
from collections.abc import Awaitable, Callable, Iterator, Mapping, Sequence
from contextlib import contextmanager
from dataclasses import dataclass, field, replace
from pathlib import Path
from typing import NamedTuple

from quorate.base.errors import QuorateError
from quorate.chaos.checkers import Evidence, check
from quorate.chaos.checkers.verdicts import Status, Verdict, inconclusive, worst
from quorate.chaos.experiments import Setting, Sheet
from quorate.chaos.lab.cluster import Expectation, OutputLine
from quorate.chaos.lab.lab import Lab
from quorate.chaos.targets.local import LocalTarget
from quorate.chaos.targets.target import Target
from quorate.cluster.settings import ELECTION_SECONDS
from quorate.node.local.cluster import LocalSettings

LOCAL, DOCKER = "local", "docker"
TARGETS = (LOCAL, DOCKER)


class ClusterSite(NamedTuple):
    """Where a cluster runs (local processes or Docker), and the first ports that it tries."""

    target: str = LOCAL
    http_port: int = 5100  # Chosen not to collide with the ports of `quorate up`.
    raft_port: int = 7700  # For local processes only; containers have their own addresses.

    @classmethod
    def of(cls, target: str, http_port: int) -> ClusterSite:
        """Return a `ClusterSite` whose Raft port is as far from its default as *http_port* is."""
        default = cls()
        return cls(target, http_port, default.raft_port + http_port - default.http_port)


@contextmanager
def create_target(setting: Setting, place: ClusterSite) -> Iterator[Target]:
    """Yield a cluster for *setting*, not yet started. Its data is deleted when the context ends.

    Raises:
        Unsupported: the target is not available on this host; the message says what is missing.
    """
    if place.target == DOCKER:
        from quorate.chaos.targets.docker import DockerTarget  # noqa: PLC0415 - The SDK is optional.

        yield DockerTarget(setting, http_port=place.http_port)
        return
    with tempfile.TemporaryDirectory(prefix="quorate-lab-") as data:
        target = LocalTarget(
            LocalSettings(
                data=Path(data),
                nodes=setting.nodes,
                workers=setting.workers,
                http_port=place.http_port,
                raft_port=place.raft_port,
                modules=setting.modules,
                slots=setting.slots,
                lease_seconds=setting.lease_seconds,
                election_seconds=ELECTION_SECONDS * setting.pace,
            )
        )
        target.cluster.programs |= {node: setting.program_of(node) for node in target.nodes}
        yield target


DEFAULT_SITE = ClusterSite()
NOT_VACUOUS = "not vacuous"


@dataclass(frozen=True, kw_only=True)
class Outcome:
    """The result of an experiment, with everything that the run recorded."""

    sheet: Sheet
    setting: Setting
    place: ClusterSite
    verdicts: Mapping[str, Verdict]
    expectations: Sequence[Expectation]
    story: Sequence[OutputLine]
    evidence: Evidence
    logs: Mapping[str, str] = field(default_factory=dict)
    began: float = 0.0  # Unix time at which the run's clock was at 0.

    @property
    def status(self) -> Status:
        """The status is `broken` if a promise was broken or an expectation was not met.

        If a fault had no effect or there was too little traffic, the run proves nothing, so unmet
        expectations are then ignored.
        """
        status = worst(self.verdicts[name] for name in self.sheet.promises)
        is_missed = any(not expectation.is_met for expectation in self.expectations)
        if is_missed and self.verdicts[NOT_VACUOUS].status is Status.HELD:
            return Status.BROKEN
        return status


async def run(
    sheet: Sheet,
    narrate: Callable[[OutputLine], None],
    *,
    is_broken: bool = False,
    is_paced: bool = False,
    place: ClusterSite = DEFAULT_SITE,
    on_cancel: Callable[[Outcome], None] = lambda _outcome: None,
) -> Outcome:
    """Run an experiment. With *is_broken*, use the setting that makes it fail.

    With *is_paced*, elections and heartbeats take ten times as long, so that a person can watch
    them. If the run is cancelled after the cluster has started, *on_cancel* gets what it recorded.

    Raises:
        Unsupported: the target is not available on this host, or it does not support a fault.
    """
    setting = sheet.broken if is_broken else sheet.setting
    if is_paced:
        setting = setting.at_teaching_pace()
    with create_target(setting, place) as target:
        lab = Lab(target, narrate, setting=setting)
        async with lab:
            began = time.time() - lab.now()
            is_cancelled = await was_cancelled(lab, _run_steps(sheet, lab))
            logs = target.logs()
    evidence = lab.evidence()
    outcome = Outcome(
        sheet=sheet,
        setting=setting,
        place=place,
        verdicts=check_unfinished(evidence) if is_cancelled else check(evidence),
        expectations=lab.expectations,
        story=lab.story,
        evidence=evidence,
        logs=logs,
        began=began,
    )
    if is_cancelled:
        on_cancel(outcome)
        raise asyncio.CancelledError
    return outcome


async def _run_steps(sheet: Sheet, lab: Lab) -> None:
    for what, step in (
        ("the experiment completes", sheet.method),
        ("the cluster recovers after the last fault", Lab.settle),
    ):
        try:
            await step(lab)
        except (TimeoutError, QuorateError) as error:
            lab.expect(what, str(error) or "timed out", is_met=False)


async def was_cancelled(lab: Lab, steps: Awaitable[None]) -> bool:
    """Await *steps*, and return whether they were cancelled.

    If so, the caller must save its records and then raise `CancelledError` itself.
    """
    try:
        await steps
    except asyncio.CancelledError:
        lab.say("interrupted: stopping the cluster, and checking what was recorded so far")
        return True
    return False


def check_unfinished(evidence: Evidence) -> dict[str, Verdict]:
    """Check an interrupted run. Its cluster had no time to recover, or to end its tasks."""
    unknown = inconclusive(0, "the run was interrupted")
    verdicts = check(replace(evidence, final=None))
    return {**verdicts, **dict.fromkeys((NOT_VACUOUS, "liveness", "total queue"), unknown)}
