"""The data of a report, and how it is made from an experiment or a soak test."""

from __future__ import annotations

from collections.abc import Mapping, Sequence
from dataclasses import dataclass, field

from quorate.chaos.checkers.evidence import Evidence
from quorate.chaos.checkers.verdicts import Status, Verdict
from quorate.chaos.lab.cluster import Expectation, OutputLine
from quorate.chaos.lab.runner import DOCKER, LOCAL, ClusterSite, Outcome
from quorate.chaos.lab.setting import USUAL, Setting
from quorate.chaos.report.findings import about_tasks, about_the_rest
from quorate.chaos.report.summary import summary
from quorate.chaos.soak.runner import PROMISES, Soaked


@dataclass(frozen=True, slots=True, kw_only=True)
class Record:
    """Everything that a report shows. Times are in seconds of the run's clock."""

    name: str
    question: str
    asked: str = ""  # What the user was asked to predict.
    prediction: str = ""  # The user's answer, or an empty string.
    ran_on: str = ""  # How many nodes and workers, and where they ran.
    command: str = ""  # The command that repeats the run.
    status: Status
    why: str
    reason: str = ""  # A short form of `why`, shown beside the verdict.
    onward: str = ""  # A suggestion for the next run.
    onward_command: str = ""
    promises: Sequence[str] = ()  # Names of the checkers whose verdicts decide `status`.
    verdicts: Mapping[str, Verdict] = field(default_factory=dict)
    expectations: Sequence[Expectation] = ()
    story: Sequence[OutputLine] = ()
    evidence: Evidence = field(default_factory=Evidence)
    logs: Mapping[str, str] = field(default_factory=dict)  # The output of each process.
    began: float = 0.0  # Unix time at which the run's clock was 0.

    @property
    def findings(self) -> list[str]:
        """The run's summary, followed by the problems that it omits, most important first."""
        first, *more = about_tasks(self.promises, self.verdicts) or [""]
        told = summary(self.evidence, finding=first, reason=self.reason)
        return [told, *more, *about_the_rest(self.promises, self.verdicts, self.expectations)]


_RUN = "quorate chaos run"


def of_experiment(outcome: Outcome, *, is_broken: bool, prediction: str = "") -> Record:
    """Build the record of an experiment. *is_broken* says whether it ran with `--break`."""
    sheet = outcome.sheet
    options = "" if outcome.place.target == LOCAL else f" --target {outcome.place.target}"
    if outcome.setting.pace != USUAL.pace:
        options += " --teaching-pace"
    whole, broken = f"{_RUN} {sheet.name}{options}", f"{_RUN} {sheet.name}{options} --break"
    return Record(
        name=f"{sheet.name}, broken on purpose" if is_broken else sheet.name,
        question=sheet.question,
        asked=sheet.prediction,
        prediction=prediction,
        ran_on=_ran_on(outcome.setting, outcome.place),
        command=broken if is_broken else whole,
        status=outcome.status,
        why=_why(outcome, is_broken=is_broken),
        reason=_reason(outcome, is_broken=is_broken),
        onward="Run it without --break" if is_broken else "Run it with --break",
        onward_command=whole if is_broken else broken,
        promises=sheet.promises,
        verdicts=outcome.verdicts,
        expectations=outcome.expectations,
        story=outcome.story,
        evidence=outcome.evidence,
        logs=outcome.logs,
        began=outcome.began,
    )


def of_soak(soaked: Soaked) -> Record:
    """Build the record of a soak test."""
    faults = len(soaked.evidence.faults)
    command = f"quorate chaos soak --minutes {soaked.seconds / 60:g} --seed {soaked.seed}"
    if soaked.place.target != LOCAL:
        command += f" --target {soaked.place.target}"
    why = {
        Status.HELD: f"Every checked promise held, although {faults} faults were injected.",
        Status.BROKEN: "A promise does not hold; see above.",
        Status.INCONCLUSIVE: "This run does not show whether all promises hold.",
    }[soaked.status]
    return Record(
        name=f"soak, seed {soaked.seed}",
        question=f"Do all promises hold during {soaked.seconds / 60:g} minutes of random faults?",
        ran_on=_ran_on(soaked.setting, soaked.place),
        command=command,
        status=soaked.status,
        why=why,
        promises=PROMISES,
        verdicts=soaked.verdicts,
        expectations=soaked.expectations,
        story=soaked.story,
        evidence=soaked.evidence,
        logs=soaked.logs,
        began=soaked.began,
    )


def _why(outcome: Outcome, *, is_broken: bool) -> str:
    """The experiment's explanation, preceded by a note if the result was unexpected."""
    sheet = outcome.sheet
    if outcome.status is Status.INCONCLUSIVE:
        return "This run is inconclusive. The promises that could not be checked are listed above."
    if is_broken:
        if outcome.status is Status.BROKEN:
            return sheet.why_broken
        return "A promise should have been broken, but none was. Expected: " + sheet.why_broken
    if outcome.status is Status.HELD:
        return sheet.explanation
    return "A promise should have held, but did not; see above. Expected: " + sheet.explanation


def _reason(outcome: Outcome, *, is_broken: bool) -> str:
    """Return the experiment's short reason for its result, or "" if the verdict is unexpected."""
    if is_broken:
        return outcome.sheet.reason_broken if outcome.status is Status.BROKEN else ""
    return outcome.sheet.reason if outcome.status is Status.HELD else ""


def _ran_on(setting: Setting, place: ClusterSite) -> str:
    where = "in Docker containers" if place.target == DOCKER else "as processes on one host"
    told = f"{_counted(setting.nodes, 'node')} and {_counted(setting.workers, 'worker')}, {where}"
    if setting.pace != USUAL.pace:
        told += f", elections {setting.pace:g} times slower"
    return f"{told}, with the bug {setting.bug} planted" if setting.bug else told


def _counted(count: int, what: str) -> str:
    return f"{count} {what}" if count == 1 else f"{count} {what}s"
