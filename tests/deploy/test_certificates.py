"""The certificates that the manual's commands create pass the strict checks of Python 3.13."""

from __future__ import annotations

import re
import shutil
import subprocess
from pathlib import Path

import pytest

pytestmark = pytest.mark.slow

DOCS = Path(__file__).resolve().parents[2] / "docs/operating"


@pytest.mark.skipif(shutil.which("openssl") is None, reason="openssl is not installed")
@pytest.mark.parametrize(
    ("page", "authority", "certificate"),
    [("deploy.md", "ca.pem", "node1.pem"), ("access.md", "http.pem", "http.pem")],
)
def test_a_certificate_passes_strict_verification(tmp_path, page, authority, certificate):
    [commands] = re.findall(r"```sh\n(openssl req .*?)```", (DOCS / page).read_text(), re.DOTALL)
    subprocess.run(["sh", "-ec", commands], cwd=tmp_path, capture_output=True, check=True)

    # `ssl.create_default_context` sets the same flag from Python 3.13.
    verify = ["openssl", "verify", "-x509_strict", "-CAfile", authority, certificate]
    done = subprocess.run(verify, cwd=tmp_path, capture_output=True, text=True, check=False)

    assert done.returncode == 0, done.stderr
