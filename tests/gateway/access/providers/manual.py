"""Reads from the manual what an administrator sets up for a provider."""

import re
from pathlib import Path

from tests.gateway.access.providers.stand_in import CLIENT

_PAGE = (Path(__file__).parents[4] / "docs/operating/single-sign-on.md").read_text()
_TABLE = _PAGE.split("## Settings for providers")[1].split("---|\n")[1].split("\n\n")[0]
ROWS = dict(line.strip("| ").split(" | ", 1) for line in _TABLE.splitlines())
REDIRECT_URIS = re.findall(r"`(http.+?)`", _PAGE.split("redirect URIs:")[1].split("**3.")[0])


def tokens_file(cell, more):
    """The file with all settings in a cell of the column "in the tokens file"."""
    cell = cell.replace("`client_secret_file`", '`client_secret_file = "secret"`')
    settings = re.findall(r"`(\w+ = .+?)`", cell)
    (when,) = (each for each in settings if each.startswith("when"))
    settings.remove(when)
    head = ["[[issuer]]", 'name = "sso"', f'client_id = "{CLIENT}"']
    return "\n".join([*head, *settings, more, "[[issuer.rule]]", when, 'roles = ["read"]'])
