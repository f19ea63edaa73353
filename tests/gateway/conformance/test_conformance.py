"""Schemathesis checks that a real node answers every request as `/openapi.json` says.

It generates valid and invalid requests from the OpenAPI document, the same ones in every run. It
compares the status, the content type and the body of each answer with the document. No answer may
have the status 500.
"""

from __future__ import annotations

import json
import os
import subprocess
import sys
import urllib.request
from pathlib import Path
from typing import Any

import pytest

from tests.conftest import CommandLine, one_node

HERE = Path(__file__).parent
EXAMPLES = 5  # Random requests for each operation, in addition to the systematic ones.
ALL_PATHS = ("--phases", "coverage,fuzzing")
ONE_PATH = ("--phases", "fuzzing", "--include-path", "/tasks")
# These parameters would make hundreds of requests wait for nothing.
WAITING = {"wait", "min_index"}
# These paths are not tested. Streams never end, and adding a member would make the node connect to
# a randomly generated address. After the last three, the node would refuse valid submissions.
LEFT_OUT = (
    *("/connect", "/events", "/metrics", "/cluster/members", "/cluster/members/{id}"),
    *("/maintenance/begin", "/maintenance/refuse", "/types/encryption"),
)


def described(url: str) -> dict[str, Any]:
    """The node's OpenAPI document, without the parameters that make a request block."""
    with urllib.request.urlopen(f"{url}/openapi.json", timeout=10) as answer:  # noqa: S310 - Ours.
        document: dict[str, Any] = json.load(answer)
    document["paths"] = {
        path: each for path, each in document["paths"].items() if path not in LEFT_OUT
    }
    for methods in document["paths"].values():
        for operation in methods.values():
            # A header must equal the body field of the same name, which a schema cannot express.
            operation["parameters"] = [
                each
                for each in operation["parameters"]
                if each["name"] not in WAITING and each["in"] != "header"
            ]
    for schema in document["components"]["schemas"].values():
        for name in WAITING & schema["properties"].keys():
            del schema["properties"][name]
    # A schema cannot describe valid cron expressions and time zones.
    schedule = document["components"]["schemas"]["ScheduleDefinition"]["properties"]
    schedule["cron"] = {"enum": ["0 9 * * mon-fri", ["@hourly", "*/10 * * * * *"]]}
    schedule["timezone"] = {"enum": ["UTC", "Europe/Berlin"]}
    del schedule["ends_at"]  # `ends_at` must not be before `starts_at`, which a schema cannot say.
    # Nor can it say which tasks and steps exist.
    submission = document["components"]["schemas"]["Submission"]["properties"]
    submission["depends_on"] = {"enum": [[]]}
    # Nor that one number is at least another, or that a time is not in the future.
    submission["debounce_max"] = {"enum": [submission["debounce"]["maximum"]]}
    submission["debounce_at"] = {"enum": ["2020-01-31T12:00:00.000001Z"]}
    del document["components"]["schemas"]["Resume"]["properties"]["from"]
    # Nor whether a limit has a concurrency or a rate to keep.
    limit = document["components"]["schemas"]["LimitSettings"]
    del limit["properties"]["keep"], limit["then"]["anyOf"][-1]
    # Nor that two lists have the same length.
    del document["components"]["schemas"]["Emission"]["properties"]["steps"]
    # These values of a step need a certain `replay` in the request around it.
    step = document["components"]["schemas"]["NewSteps"]["properties"]["steps"]["items"]
    del step["properties"]["uncertain"]
    step["properties"]["compensates"] = {"enum": ["failure", "exception"]}
    return document


@pytest.mark.timeout(1800)
@pytest.mark.parametrize(
    "options",
    [
        pytest.param(ONE_PATH, marks=pytest.mark.slow, id="one path"),
        pytest.param(ALL_PATHS, marks=pytest.mark.long, id="all paths"),
    ],
)
def test_a_node_answers_as_it_is_described(
    command_line: CommandLine, tmp_path: Path, options: tuple[str, ...]
) -> None:
    # A separate cluster, because the requests also remove workers.
    with one_node(command_line) as urls:
        done = ask(urls[0], tmp_path, options)

    if done.returncode:
        pytest.fail(done.stdout[-20_000:] + done.stderr[-2_000:])


def ask(url: str, directory: Path, options: tuple[str, ...]) -> subprocess.CompletedProcess[str]:
    """Run schemathesis."""
    (directory / "openapi.json").write_text(json.dumps(described(url)))
    return subprocess.run(
        [
            *(str(Path(sys.executable).with_name("schemathesis")), "--no-color"),
            *("--config-file", str(HERE / "schemathesis.toml"), "run"),
            *(str(directory / "openapi.json"), "--url", url),
            *(*options, "--max-examples", str(EXAMPLES)),
            "--generation-deterministic",
        ],
        cwd=directory,
        env=os.environ | {"PYTHONPATH": str(HERE), "SCHEMATHESIS_HOOKS": "lenient_requests"},
        capture_output=True,
        text=True,
        check=False,
    )
