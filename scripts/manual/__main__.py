"""Prepares the pages in build/manual/pages, and lets Zensical build the site from them.

It changes nothing outside build/manual. Any warning fails the build.
"""

import shutil
import subprocess
import sys
from pathlib import Path

import click
import yaml

from scripts.manual import commands, navigation, pages

HERE = Path(__file__).parent
BUILD = pages.ROOT / "build/manual"


@click.command()
@click.option(
    "--mermaid",
    type=click.Path(exists=True, dir_okay=False, path_type=Path),
    help="A mermaid.min.js to include, so that diagrams need no network.",
)
def main(mermaid: Path | None) -> None:
    """Build the site."""
    generated = commands.pages()
    files = pages.collect() | generated | {"site.css": (HERE / "site.css").read_bytes()}
    settings = yaml.safe_load((HERE / "site.yml").read_text())
    settings["nav"] = navigation.tree({commands.OVERVIEW: list(generated)})
    if mermaid:
        files["mermaid.min.js"] = mermaid.read_bytes()
        settings["extra_javascript"] = ["mermaid.min.js"]

    shutil.rmtree(BUILD, ignore_errors=True)
    for name, content in files.items():
        file = BUILD / "pages" / name
        file.parent.mkdir(parents=True, exist_ok=True)
        file.write_bytes(content.encode() if isinstance(content, str) else content)
    (BUILD / "mkdocs.yml").write_text(yaml.safe_dump(settings))
    run_zensical()
    site = BUILD.relative_to(pages.ROOT) / "site"
    click.echo(f"To read the manual: python3 -m http.server --bind 127.0.0.1 --directory {site}")


def run_zensical() -> None:
    """Build the site, or exit."""
    run = subprocess.run(
        [sys.executable, "-m", "zensical", "build", "--strict"],
        cwd=BUILD,
        check=False,
    )
    if run.returncode:
        raise click.ClickException("the manual has the problems above")


main()
