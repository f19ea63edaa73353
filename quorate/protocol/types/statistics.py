"""The types of responses with statistics of the last week. A series has one value per time step."""

from typing import Annotated, Literal, TypedDict

from quorate.protocol.types.values import Count, Seconds, Time

Range = Literal["10m", "1h", "6h", "24h", "7d"]


class Window(TypedDict):
    range: Range
    since: Annotated[Time, "When the first step began."]
    until: Annotated[Time, "Now. The last step is still in progress."]
    step_seconds: Count
    counted_since: Annotated[Time, "When the cluster began to count, which may be within a step."]


_Counts = Annotated[list[Count | None], "Null before the cluster began to count."]
_Means = Annotated[list[float | None], "The mean of the samples; null if it is unknown."]


class Totals(TypedDict):
    submitted: Count
    completed: Count
    failed: Annotated[Count, "Tasks that have failed permanently, without children."]
    failed_attempts: Count


class Load(TypedDict):
    waiting: Count
    running: Count
    oldest_seconds: Annotated[Seconds, "The longest wait in a queue that is not paused."]


class QueueSeries(TypedDict):
    completed: _Counts
    waiting: _Means


class ThroughputSeries(QueueSeries):
    submitted: _Counts
    failed: _Counts
    failed_attempts: _Counts
    running: _Means
    oldest_seconds: Annotated[list[Seconds | None], "The longest wait in any sample."]


class QueueThroughput(TypedDict):
    queue: str
    totals: Totals
    now: Load
    steps: QueueSeries


class Statistics(Window):
    steps: ThroughputSeries
    now: Load
    totals: Totals
    previous: Annotated[Totals | None, "`totals` one range earlier, if the cluster counted then."]
    queues: Annotated[list[QueueThroughput], "The busiest first."]
    other_queues: Annotated[Count, "Number of queues beyond `limit`."]


Verdict = Literal["failing", "slower", "faster", "same", "too_few_runs"]


class VersionChange(TypedDict):
    code_version: str | None
    previous_version: str | None
    since: Annotated[Time, "When `code_version` first ran in this range."]
    run_median_ratio: float
    run_p95_ratio: float
    failure_rate_difference: float
    verdict: Verdict


class Percentiles(TypedDict):
    median_seconds: Seconds
    p95_seconds: Seconds


class Figures(TypedDict):
    completed: Count
    failed: Annotated[Count, "Tasks that have failed permanently, without children."]
    attempts: Annotated[Count, "Runs that have completed or failed."]
    failed_attempts: Count
    refused_starts: Annotated[
        Count,
        "Runs whose data or saved steps were incompatible with the worker's code. They do "
        "not count as attempts.",
    ]
    failure_rate: Annotated[float | None, "`failed_attempts` divided by `attempts`."]
    wait: Annotated[Percentiles | None, "From being ready until a worker got the task."]
    run: Annotated[Percentiles | None, "From then until the attempt ended."]
    busy_seconds: Annotated[Seconds, "The sum of the run times."]


class FigureSeries(TypedDict):
    attempts: list[Count]
    failed_attempts: list[Count]
    refused_starts: list[Count]
    run_mean_seconds: list[Seconds | None]


class SeriesFigures(Figures):
    steps: FigureSeries


class VersionFigures(Figures):
    code_version: str | None
    first_seen: Time
    last_seen: Time


class TypeFigures(SeriesFigures):
    type: str
    queues: Annotated[list[str], "The first ten by name, or all with the filter `type`."]
    versions: Annotated[
        list[VersionFigures],
        "The newest first, and then those without attempts: ten of each, or all with the filter "
        "`type`.",
    ]
    change: Annotated[VersionChange | None, "The first of `versions` against the second."]


class TenantFigures(SeriesFigures):
    tenant: str
    queues: Annotated[list[str], "The first ten by name, or all with the filter `tenant`."]


class QueueFigures(SeriesFigures):
    queue: str


class Breakdown(Window):
    total: Figures
    steps: Annotated[list[Figures], "`total` for each step."]
    other: Annotated[Figures | None, "What is beyond `limit`, or was not counted by name."]


class TypeStatistics(Breakdown):
    types: list[TypeFigures]


class TenantStatistics(Breakdown):
    tenants: list[TenantFigures]


class QueueStatistics(Breakdown):
    queues: list[QueueFigures]


SymptomKind = Literal[
    "failed_children", "dead_letters", "expired_tasks", "skipped_occurrences", "missed_occurrences"
]


class SymptomGroup(TypedDict):
    queue: str
    type: str
    schedule: Annotated[str | None, "Only for occurrences."]
    count: Count


class Symptom(TypedDict):
    kind: SymptomKind
    level: Annotated[Literal["notice", "warning"], "What is only a `notice` may be intended."]
    count: Annotated[Count, "The failed tasks that remain, or the others of the last hour."]
    groups: Annotated[list[SymptomGroup], "The ten largest."]


class Symptoms(TypedDict):
    symptoms: Annotated[list[Symptom], "One for each kind that occurs."]
    unchecked: Annotated[list[SymptomKind], "The kinds that could not be counted in full."]
