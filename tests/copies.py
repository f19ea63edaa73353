"""Copies folders of the checkout while other tests run from them."""

import shutil
from pathlib import Path


def copy_sources(folder: Path, target: Path) -> Path:
    """Copy *folder* without its bytecode, whose temporary files come and go. Returns *target*."""
    caches = shutil.ignore_patterns("__pycache__")
    return shutil.copytree(folder, target, symlinks=True, ignore=caches, dirs_exist_ok=True)
