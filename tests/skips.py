"""In the gate and the long check, a skipped test fails, unless its reason is listed here.

These checks set QUORATE_TEST_STRICT. Elsewhere, a test may skip itself if a program is missing.
"""

import os

import pytest

# Tests that run pytest must not inherit the variable.
IS_STRICT = bool(os.environ.pop("QUORATE_TEST_STRICT", ""))
# Each reason, and the part of the checks that runs these tests in the form that they need.
ALLOWED = {
    "annotations are evaluated at once": "the part python-3.15",
    "lazy imports need Python 3.15": "the part python-3.15",
    "Python starts no threads in exit hooks": "Python 3.11",
    "Django has the interface itself": "Python 3.11",
    "the lowest versions have no wheels for this Python": "Python 3.11",
    "rotel has no wheel for this platform": "Python 3.11",
    "new in Celery 5.7": "every part but oldest-celery",
    "only compiled code can leak": "the part compiled",
    "compiled fields take only their own type": "the interpreted parts",
    "the judge cannot watch compiled calls": "the interpreted parts",
    "bugs cannot be planted in compiled code": "the interpreted parts",
    "compiled code cannot be patched or inspected": "the interpreted parts",
    "eager tasks are newer": "the part python-3.15",
    "this kernel has no netem": "the part docker on another host; `chaos` delays local links",
    "the machine was not compiled when Quorate was installed, or differs now": "python-3.14-wheel",
    "MCP needs `fastmcp`, from an optional dependency that is not installed: No module named"
    " 'fastmcp'": "none: install it, and run Pydantic AI's conformance cases",
    "PyTorch takes gigabytes": "none: install it, and run the test, if you change models.md",
}


def refuse_skip(report):
    """Turn *report* into a failure, if it is that of a skip with an unlisted reason."""
    if not IS_STRICT or not report.skipped or hasattr(report, "wasxfail"):
        return report
    reason = report.longrepr[2].removeprefix("Skipped: ")
    if reason not in ALLOWED:
        report.outcome = "failed"
        report.longrepr = f"skipped, for a reason that tests/skips.py does not list: {reason}"
    return report


@pytest.hookimpl(wrapper=True, tryfirst=True)
def pytest_runtest_makereport():
    return refuse_skip((yield))


@pytest.hookimpl(wrapper=True, tryfirst=True)
def pytest_make_collect_report():
    return refuse_skip((yield))
