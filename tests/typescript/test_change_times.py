"""The last debounced submission wins, whatever the clock of the TypeScript client says."""

import pytest

from tests.typescript.project import Runtime

pytestmark = pytest.mark.long


def burst(key):
    """An expression that submits 20 texts at once, and gives the id of their task."""
    return f"""Promise.all(Array.from({{length: 20}}, (_, at) =>
        untyped.submit("reindex", String(at), {{debounce: 600, unique_key: "{key}"}})
    )).then(([handle]) => handle.id)"""


@pytest.mark.parametrize("error_ms", [-300_000, 5_000, 300_000])
def test_a_wrong_clock_changes_no_order(project, urls, client, error_ms):
    options = {"debounce": 600, "unique_key": str(error_ms)}
    set_clock = f"(now => {{ Date.now = () => now() + {error_ms} }})(Date.now)"
    client.submit("reindex", "before", **options)

    _, task_id = Runtime(project, "node", urls).evaluate(set_clock, burst(error_ms))
    after_burst = client.data(task_id)
    client.submit("reindex", "after", **options)

    assert (after_burst, client.data(task_id)) == ("19", "after")
