"""The default options of task types, as a part of the state."""

from __future__ import annotations

from quorate.base.values.new_task import DEFAULT_NAMESPACE, TypeOptions
from quorate.cluster.state_machine.parts import Contents, Loading, Part, Row, Section, batches
from quorate.cluster.state_machine.records import sizes
from quorate.cluster.state_machine.state import State
from quorate.cluster.state_machine.type_options.records import OptionsByType


def _dump_options(state: State) -> Contents:
    for batch in batches(state.of(OptionsByType), sizes.type_options_bytes):
        yield [(DEFAULT_NAMESPACE, options.plain) for options in batch]


def _load_options(loading: Loading, *named: tuple[str, Row]) -> None:
    for _, values in named:
        options = TypeOptions.of_plain(values)
        loading.state.of(OptionsByType).set(options.type, options)


TYPE_OPTIONS = Part(
    records=OptionsByType,
    sections=(Section("type_options", _dump_options, _load_options),),
    free=None,
)
