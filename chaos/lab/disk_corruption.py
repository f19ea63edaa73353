"""Damage the disk of a stopped node, and move damaged data away.

The module can also be run as a program, inside a container that mounts the node's disk. The command
`python -m quorate.chaos.lab.disk_corruption flip|aside|swap DIRECTORY [KIND]` prints what it did.
If there is no file to damage, it prints one line to standard error and exits with status 2.
"""

from __future__ import annotations

import sys
from pathlib import Path

from quorate.chaos.targets.target import Kind, Unsupported
from quorate.runtime.terminal import echo

SUFFIXES: dict[Kind, str] = {"log": ".log", "snapshot": ".snapshot"}
ASIDE = ".aside-"


def flip_bit(directory: Path, kind: Kind) -> str:
    """Flip a bit in the middle of the oldest log file, or of the newest snapshot.

    The middle of the file was synced long before the node stopped, so the node cannot mistake the
    damage for an interrupted write. Flipping the same bit again repairs the file.

    Returns:
        The file's name and the position of the byte, such as `00000001.log, byte 4711`.

    Raises:
        Unsupported: there is no such file yet.
    """
    files = sorted(directory.glob(f"*{SUFFIXES[kind]}"))
    if not files or not files[0].stat().st_size:
        raise Unsupported(f"{directory} holds no {kind} yet: there is no bit to flip")
    file = files[0] if kind == "log" else files[-1]
    offset = file.stat().st_size // 2
    with file.open("r+b") as opened:
        opened.seek(offset)
        [byte] = opened.read(1)
        opened.seek(offset)
        opened.write(bytes([byte ^ 1]))
    return f"{file.name}, byte {offset}"


def put_aside(directory: Path) -> str:
    """Move all of a node's data into a subdirectory that nodes ignore, and return its name."""
    number = 1
    while (aside := directory / f"{ASIDE}{number}").exists():
        number += 1
    contents = [path for path in directory.iterdir() if not path.name.startswith(ASIDE)]
    aside.mkdir()
    for path in contents:
        path.rename(aside / path.name)
    return aside.name


def swap(directory: Path) -> str:
    """Exchange a node's data with the first copy that was put aside. Return the folder's name."""
    first = directory / f"{ASIDE}1"
    newest = directory / put_aside(directory)
    for path in list(first.iterdir()):
        path.rename(directory / path.name)
    newest.replace(first)  # `first` is empty now. A second swap restores the original data.
    return first.name


def main() -> int:
    """Run the command that the arguments name."""
    verb, directory, *kind = sys.argv[1:]
    try:
        if verb == "flip":
            output = flip_bit(Path(directory), "snapshot" if kind == ["snapshot"] else "log")
        else:
            output = (swap if verb == "swap" else put_aside)(Path(directory))
    except Unsupported as error:
        echo(error, err=True)
        return 2
    echo(output)
    return 0


if __name__ == "__main__":
    sys.exit(main())
