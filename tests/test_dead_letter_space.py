"""A cluster with a small disk quota keeps all work that was not done, and says what it removes."""

from functools import partial

import pytest

from quorate import BlockingClient, ClusterFull, Context, GiveUp, TaskUnknown, task
from quorate.cluster.settings import ReplicaSettings
from tests.waiting import until

DATA = "x" * 300_000


@pytest.fixture(autouse=True)
def small_disk(monkeypatch):
    settings = partial(ReplicaSettings, disk_bytes_max=16 << 20)
    monkeypatch.setattr("quorate.testing.cluster.ReplicaSettings", settings)


@pytest.fixture
def client(quorate_cluster):
    with BlockingClient(quorate_cluster.url, patience_seconds=3) as client:
        yield client


@pytest.mark.slow
def test_failing_tasks_fill_the_cluster_and_one_resume_completes_all(quorate_cluster, client):
    is_fixed, handles = [], []

    @task("export")
    def export(text: str) -> int:
        if not is_fixed:
            raise GiveUp("a bug")
        return len(text)

    quorate_cluster.serve(export)
    with pytest.raises(ClusterFull, match=r"dead letters take [\d,]+ bytes; resume them"):  # noqa: PT012
        for _ in range(100):
            handles.append(client.submit(export, DATA))
            handles[-1].ended(timeout=30)
    problems = client.problems()["problems"]

    is_fixed.append(True)
    resume = client.resume_tasks(all=True)
    until(lambda: client.operation(resume)["finished"])

    assert [handle.result(timeout=30) for handle in handles] == [len(DATA)] * 13
    assert [each["count"] for each in problems if each["kind"] == "dead_letter_space"] == [13]


@pytest.mark.slow
def test_the_error_for_an_evicted_task_names_the_quota(quorate_cluster, client):
    @task("measure")
    def measure(text: str) -> int:
        return len(text)

    quorate_cluster.serve(measure)
    ids = [measure.submit(DATA).ended(timeout=30)["id"] for _ in range(20)]

    for call in (client.task, client.cancel):
        with pytest.raises(TaskUnknown, match=r"removed early\. The disk .* --disk-bytes-max"):
            call(ids[0])


@pytest.mark.slow
def test_workflows_that_need_more_than_the_quota_all_complete(quorate_cluster, client, tmp_path):
    ended = []

    def produce(number):
        with (tmp_path / "calls").open("a") as file:
            print(number, file=file)
        return DATA

    @task("saver")
    async def saver(context: Context, number: int) -> None:
        text = await context.step("produce", produce, number)
        await context.signal("go")
        ended.append(len(text))

    @task("measure")
    def measure(text: str) -> int:
        return len(text)

    @task("parent")
    async def parent(context: Context) -> None:
        size = await context.step("large", measure, DATA)
        await context.signal("go")
        ended.append(size + await context.step("tiny", measure, ""))

    handles = [client.submit(saver, number) for number in range(15)]
    handles += [client.submit(parent) for _ in range(15)]
    quorate_cluster.serve(saver, parent, measure)
    until(lambda: "full_cluster" in [each["kind"] for each in client.problems()["problems"]])
    for handle in handles:
        client.signal(handle.id, "go", True)
    until(lambda: len(ended) == 30)  # The first results are evicted before the last ones exist.

    assert ended == [len(DATA)] * 30
    assert sorted(map(int, (tmp_path / "calls").read_text().split())) == list(range(15))
