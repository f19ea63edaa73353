"""The data of a report, and how it is made from an experiment or a soak test."""

from __future__ import annotations

from collections.abc import Mapping, Sequence
from dataclasses import dataclass, field

from quorate.chaos.checkers.evidence import Evidence
from quorate.chaos.checkers.verdicts import Status, Verdict
from quorate.chaos.lab.cluster import Expectation, OutputLine
from quorate.chaos.lab.runner import DOCKER, LOCAL, ClusterSite, Outcome
from quorate.chaos.lab.setting import USUAL, Setting
from quorate.chaos.report.findings import other_findings, task_findings
from quorate.chaos.report.summary import summary
from quorate.chaos.soak.runner import PROMISES, SoakResult
from quorate.runtime.wording import format_count


@dataclass(frozen=True, slots=True, kw_only=True)
class Record:
    """Everything that a report shows. Times are in seconds of the run's clock."""

    name: str
    question: str
    prediction_prompt: str = ""  # What the user was asked to predict.
    prediction: str = ""  # The user's answer, or an empty string.
    ran_on: str = ""  # How many nodes and workers, and where they ran.
    command: str = ""  # The command that repeats the run.
    status: Status
    why: str
    reason: str = ""  # A short form of `why`, shown beside the verdict.
    next_run: str = ""  # A suggestion for the next run.
    next_command: str = ""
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
        first, *more = task_findings(self.promises, self.verdicts) or [""]
        headline = summary(self.evidence, finding=first, reason=self.reason)
        return [headline, *more, *other_findings(self.promises, self.verdicts, self.expectations)]


_RUN = "quorate chaos run"


def of_experiment(outcome: Outcome, *, is_broken: bool, prediction: str = "") -> Record:
    """Build the record of an experiment. *is_broken* says whether it ran with `--break`."""
    sheet = outcome.sheet
    options = "" if outcome.place.target == LOCAL else f" --target {outcome.place.target}"
    if outcome.setting.pace != USUAL.pace:
        options += " --teaching-pace"
    normal, broken = f"{_RUN} {sheet.name}{options}", f"{_RUN} {sheet.name}{options} --break"
    return Record(
        name=f"{sheet.name}, broken on purpose" if is_broken else sheet.name,
        question=sheet.question,
        prediction_prompt=sheet.prediction,
        prediction=prediction,
        ran_on=_ran_on(outcome.setting, outcome.place),
        command=broken if is_broken else normal,
        status=outcome.status,
        why=_why(outcome, is_broken=is_broken),
        reason=_reason(outcome, is_broken=is_broken),
        next_run="Run it without --break" if is_broken else "Run it with --break",
        next_command=normal if is_broken else broken,
        promises=sheet.promises,
        verdicts=outcome.verdicts,
        expectations=outcome.expectations,
        story=outcome.story,
        evidence=outcome.evidence,
        logs=outcome.logs,
        began=outcome.began,
    )


def of_soak(result: SoakResult) -> Record:
    """Build the record of a soak test."""
    faults = len(result.evidence.faults)
    command = f"quorate chaos soak --minutes {result.seconds / 60:g} --seed {result.seed}"
    if result.place.target != LOCAL:
        command += f" --target {result.place.target}"
    why = {
        Status.HELD: f"Every checked promise held, although {faults} faults were injected.",
        Status.BROKEN: "A promise does not hold; see above.",
        Status.INCONCLUSIVE: "This run does not show whether all promises hold.",
    }[result.status]
    return Record(
        name=f"soak, seed {result.seed}",
        question=f"Do all promises hold during {result.seconds / 60:g} minutes of random faults?",
        ran_on=_ran_on(result.setting, result.place),
        command=command,
        status=result.status,
        why=why,
        promises=PROMISES,
        verdicts=result.verdicts,
        expectations=result.expectations,
        story=result.story,
        evidence=result.evidence,
        logs=result.logs,
        began=result.began,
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
    nodes, workers = format_count(setting.nodes, "node"), format_count(setting.workers, "worker")
    text = f"{nodes} and {workers}, {where}"
    if setting.pace != USUAL.pace:
        text += f", elections {setting.pace:g} times slower"
    return f"{text}, with the bug {setting.bug} planted" if setting.bug else text
