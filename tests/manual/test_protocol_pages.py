"""The samples and examples of the pages on events and on QueueSync are real."""

import json
import re

import pytest

from quorate import BlockingClient
from tests.manual.pages import code
from tests.ports import next_base


@pytest.mark.slow
@pytest.mark.usefixtures("quorate_cluster")
def test_the_samples_of_responses_have_only_real_fields():
    with BlockingClient() as client:
        client.submit("echo", 1)
        event = next(client.events(from_oldest=True))
        answers = [event, client.call("cluster_log")]

    for sample, answer in zip(code("docs/reference/observing.md", ""), answers, strict=True):
        assert [key for key in re.findall(r'"\w+":', sample) if key not in json.dumps(answer)] == []


@pytest.mark.slow
def test_the_coordinator_of_queuesync_answers_its_worker(capsys):
    source = "".join(code("docs/reference/queuesync.md")[:2]).replace("12345", str(next_base()))
    page = {}

    try:
        exec(source, page)  # noqa: S102 - Our own manual.
    finally:
        page["coordinator"].stop()

    assert "b'Custom response data'" in capsys.readouterr().out
