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
        [program, *arguments], capture_output=True, text=True, timeout=60, check=False
    )


def test_each_alert_is_explained() -> None:
    explained = re.findall(
        r"^### (\w+)$", (ROOT / "docs/operating/alerts.md").read_text(), re.MULTILINE
    )

    assert explained == re.findall(r"alert: (\w+)", RULES)


@pytest.mark.parametrize("file", ["alerts.yml", "grafana.json"])
def test_the_queries_use_metrics_that_exist(file: str) -> None:
    documented = (ROOT / "docs/reference/observing.md").read_text()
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


@pytest.mark.integration
def test_the_queries_of_the_grafana_dashboard_are_valid(tmp_path: Path) -> None:
    expressions = queries("grafana.json").replace("$__rate_interval", "1m").splitlines()
    rules = [
        {"record": "a", "expr": each, "labels": {"n": str(n)}} for n, each in enumerate(expressions)
    ]
    file = tmp_path / "rules.yml"  # JSON is also YAML.
    file.write_text(json.dumps({"groups": [{"name": "panels", "rules": rules}]}))

    assert promtool("check", "rules", str(file)).returncode == 0
