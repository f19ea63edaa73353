"""Builds the manual as a site (`make docs`), and generates its reference (`make reference`)."""

from pathlib import Path

ROOT = Path(__file__).resolve().parents[2]
DOCS = ROOT / "docs"
