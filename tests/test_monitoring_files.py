"""The alert rules for Prometheus and the dashboard for Grafana.

`tests/deploy/test_alerts.py` tests when each alert fires.
"""

from __future__ import annotations

import json
import re
import shutil
import subprocess
from pathlib import Path

import pytest

ROOT = Path(__file__).resolve().parents[1]
RULES = (ROOT / "deploy" / "alerts.yml").read_text()


def promtool(*arguments: str) -> subprocess.CompletedProcess[str]:
    """Run the checks of Prometheus."""
    program = shutil.which("promtool")
    if program is None:
        pytest.skip("promtool is not installed (Debian has it in the package prometheus)")
    return subprocess.run(
        [program, *arguments], capture_output=True, text=True, timeout=300, check=False
    )


def test_each_alert_is_explained() -> None:
    explained = re.findall(
        r"^### (\w+)$", (ROOT / "docs/operating/alerts.md").read_text(), re.MULTILINE
    )

    assert explained == re.findall(r"alert: (\w+)", RULES)


def test_no_alert_loses_the_name_of_its_cluster() -> None:
    assert re.findall(r"\b(?:max|min|sum|scalar)(?:\(| by \((?!quorate_cluster)).*", RULES) == []
    assert re.findall(r'summary: (?!"{{ with \$labels.quorate_cluster }}).*', RULES) == []


@pytest.mark.long
def test_alerts_name_their_cluster_and_keep_clusters_apart(tmp_path: Path) -> None:
    def series(name: str, instance: str, values: str, cluster: str = "") -> dict[str, str]:
        labels = f'job="quorate", instance="{instance}", quorate_cluster="{cluster}"'
        return {"series": f"{name}{{{labels}}}", "values": values}

    def fires(name: str, *alerts: tuple[str, dict[str, str]]) -> dict[str, object]:
        expected = [
            {"exp_annotations": {"summary": summary}, "exp_labels": labels}
            for summary, labels in alerts
        ]
        return {"alertname": name, "eval_time": "15m", "exp_alerts": expected}

    warning = {"severity": "warning", "job": "quorate"}
    test = {
        "interval": "1m",
        "input_series": [
            series("up", "a", "1 0x20"),
            series("quorate_node_info", "a", "1 stale", "staging"),
            series("up", "never", "0x20"),
            series("quorate_commit_index", "b", "50000x20", "production"),
            series("quorate_applied_index", "b", "20000x20", "production"),
            series("quorate_commit_index", "c", "7x20", "staging"),
            series("quorate_applied_index", "c", "7x20", "staging"),
        ],
        "alert_rule_test": [
            fires(
                "QuorateNodeDown",
                (
                    "[staging] a does not answer",
                    warning | {"instance": "a", "quorate_cluster": "staging"},
                ),
                ("never does not answer", warning | {"instance": "never"}),
            ),
            fires(
                "QuorateNodeBehind",
                (
                    "[production] b is 30000 log entries behind",
                    warning | {"instance": "b", "quorate_cluster": "production"},
                ),
            ),
        ],
    }
    file = tmp_path / "test.yml"
    file.write_text(json.dumps({"rule_files": [str(ROOT / "deploy/alerts.yml")], "tests": [test]}))

    done = promtool("test", "rules", str(file))

    assert done.returncode == 0, done.stdout + done.stderr


@pytest.mark.parametrize("file", ["alerts.yml", "grafana.json"])
def test_the_queries_use_metrics_that_exist(file: str) -> None:
    documented = (ROOT / "docs/reference/metrics.md").read_text()
    used = set(re.findall(r"quorate_\w+?(?=_sum|_count|_bucket|\b)", queries(file)))

    assert used
    assert {name for name in used if f"`{name}`" not in documented} == set()


def queries(file: str) -> str:
    """The PromQL expressions of a file."""
    text = (ROOT / "deploy" / file).read_text()
    if file.endswith(".yml"):
        return text
    panels = json.loads(text)["panels"]
    return "\n".join(each["expr"] for panel in panels for each in panel.get("targets", ()))


@pytest.mark.long
def test_the_queries_of_the_grafana_dashboard_are_valid(tmp_path: Path) -> None:
    expressions = queries("grafana.json").replace("$__rate_interval", "1m").splitlines()
    rules = [
        {"record": "a", "expr": each, "labels": {"n": str(n)}} for n, each in enumerate(expressions)
    ]
    file = tmp_path / "rules.yml"  # JSON is also YAML.
    file.write_text(json.dumps({"groups": [{"name": "panels", "rules": rules}]}))

    assert promtool("check", "rules", str(file)).returncode == 0
