"""The tokens that the pages for production create."""

import subprocess

from tests.manual.pages import ROOT


def new_tokens(folder):
    """Run `deploy/new-tokens.sh` for a new folder, and return the content of each file."""
    subprocess.run([ROOT / "deploy/new-tokens.sh", folder], check=True, timeout=60)
    return {file.name: file.read_text() for file in folder.iterdir()}
