"""Prepares the pages in build/manual/pages, and lets Zensical build the site from them.

It changes nothing outside build/manual. Any warning fails the build.
"""

import shutil
import subprocess
import sys
from collections.abc import Mapping
from pathlib import Path

import click
import yaml

from scripts.manual import ROOT, llms, navigation, pages

HERE = Path(__file__).parent
BUILD = ROOT / "build/manual"


@click.command()
@click.option(
    "--mermaid",
    type=click.Path(exists=True, dir_okay=False, path_type=Path),
    help="A mermaid.min.js to include, so that diagrams need no network.",
)
def main(mermaid: Path | None) -> None:
    """Build the site."""
    files = pages.collect() | {"site.css": (HERE / "site.css").read_bytes()}
    settings = yaml.safe_load((HERE / "site.yml").read_text())
    settings["nav"] = navigation.tree()
    if mermaid:
        files["mermaid.min.js"] = mermaid.read_bytes()
        settings["extra_javascript"] = ["mermaid.min.js"]

    shutil.rmtree(BUILD, ignore_errors=True)
    write(BUILD / "pages", files)
    (BUILD / "mkdocs.yml").write_text(yaml.safe_dump(settings))
    run_zensical()
    write(BUILD / "site", files | llms.files())  # With the Markdown that these link to.
    site = BUILD.relative_to(ROOT) / "site"
    click.echo(f"To read the manual: python3 -m http.server --bind 127.0.0.1 --directory {site}")


def write(folder: Path, files: Mapping[str, str | bytes]) -> None:
    """Write the content of each file under its name."""
    for name, content in files.items():
        file = folder / name
        file.parent.mkdir(parents=True, exist_ok=True)
        file.write_bytes(content.encode() if isinstance(content, str) else content)


def run_zensical() -> None:
    """Build the site, or exit."""
    run = subprocess.run(
        [sys.executable, "-m", "zensical", "build", "--strict"],
        cwd=BUILD,
        check=False,
        stderr=subprocess.PIPE,
        text=True,
    )
    warnings = click.unstyle(run.stderr).replace("No issues found", "").strip()
    if run.returncode or warnings:
        raise click.ClickException(f"the manual has problems:\n{warnings}")


main()
