"""A kind of planted bug that many workloads have: a part of the state is not loaded."""

from contextlib import ExitStack
from typing import Any

from quorate.chaos.simulation.bugs.patching import wrap
from quorate.cluster.state_machine.all_parts import PARTS
from quorate.cluster.state_machine.snapshot.reader import Loader


def skip_sections(stack: ExitStack, name: str) -> None:
    """Make nodes ignore the sections with this *name* when they load a snapshot."""
    assert any(known.name == name for known in PARTS.sections), f"no section is named {name}"

    def load_section(original: Any, self: Loader, number: int, section: str, *content: Any) -> None:
        if section != name:
            original(self, number, section, *content)

    wrap(stack, Loader, "_load_section", load_section)
