"""Rewrites the pages of docs/reference whose generated parts are stale."""

import click

from scripts.manual import ROOT
from scripts.manual.reference import stale_pages

for page, text in stale_pages().items():
    page.write_text(text, encoding="utf-8", newline="\n")
    click.echo(f"Updated {page.relative_to(ROOT)}")
