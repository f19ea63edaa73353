"""`Signal`: the name and the type of a signal, declared once for its senders and its receiver.

A declaration does no I/O, and the cluster knows only the name.
"""

from __future__ import annotations

from types import GenericAlias, NoneType
from typing import TYPE_CHECKING, Any, Generic, TypeVar

from quorate.base.values.constants import PAYLOAD_BYTES_MAX
from quorate.client.current_run import begin_effect
from quorate.conversion import results
from quorate.conversion.annotations import Annotation, Misfit, short_repr
from quorate.conversion.refusals import placed_plain
from quorate.conversion.sizes import check_size
from quorate.protocol.wire.ids import new_id

T = TypeVar("T")


class Signal(Generic[T]):
    """A signal with the type of its data, which is required: `Signal[Approval]`.

    A handler waits with `context.signal(approval)`, and a client sends it with
    `handle.signal(approval, Approval(…))`. A signal without data is a `Signal[None]`.

    Examples:
        ```python
        approved = Signal[bool]("approved")
        ```
    """

    __slots__ = ("_annotation", "name")

    name: str
    _annotation: Annotation

    def __init__(self, name: str) -> None:
        """Call `Signal[TYPE](name)`.

        Args:
            name: the signal's name in the cluster.

        Raises:
            TypeError: the type is missing or in quotes, or the name is not a string.
        """
        # `approval: Signal[Approval] = Signal("approval")` passes a type checker. The handler would
        # get a dict, because Python does not tell the value about the variable's annotation.
        raise TypeError(f"a signal needs the type of its data: write Signal[TYPE]({name!r})")

    if not TYPE_CHECKING:

        def __class_getitem__(cls, hint: Any) -> GenericAlias:
            return _TypedSignal(cls, (hint,))

    def __repr__(self) -> str:
        return f"Signal[{self._annotation!r}]({self.name!r})"


class _TypedSignal(GenericAlias):
    """What `Signal[Approval]` is at run time. Unlike the usual alias, it passes the type on."""

    def __call__(self, name: str) -> Signal[Any]:
        (hint,) = self.__args__
        if not isinstance(name, str):
            raise TypeError(f"the name of a signal must be a string, not {short_repr(name)}")
        if isinstance(hint, str | tuple):
            raise TypeError(f"the signal {name!r} needs one type, without quotes, not {hint!r}")
        signal: Signal[Any] = object.__new__(Signal)
        signal.name = name
        owner = f"the signal {name!r}"
        signal._annotation = Annotation(NoneType if hint is None else hint, owner=owner)
        return signal


def hint_of(signal: Signal[Any]) -> Any:
    """Return the declared type of the signal's data."""
    return signal._annotation.declared


def signal_request(
    task_id: str, signal: Signal[Any] | str, data: Any, signal_id: str | None
) -> dict[str, Any]:
    """Return the request for `signal`. It has an id, so that it is safe to repeat."""
    name, data = as_sent(signal, data)
    if signal_id is None:  # Otherwise the cluster drops the repetitions of a replay.
        begin_effect("signal", name)
        signal_id = new_id()
    return {"task_id": task_id, "name": name, "data": data, "id": signal_id}


def as_sent(signal: Signal[Any] | str, data: Any) -> tuple[str, Any]:
    """Return the name and the data to send. The data of a plain name are not checked.

    Raises:
        TypeError: the data do not fit the declared type.
    """
    check_size(data, PAYLOAD_BYTES_MAX, "the data of the signal")
    if not isinstance(signal, Signal):
        return signal, data
    try:
        serialized = placed_plain(signal._annotation.write(data))
        # The handler's check is stricter than `write`, and invalid data would fail its workflow.
        results.of_hint(hint_of(signal)).read(serialized)
    except Misfit as error:
        raise TypeError(f"the data of the signal {signal.name!r} {error}") from error
    except (TypeError, ValueError, OverflowError) as error:
        raise TypeError(f"the signal {signal.name!r} cannot be sent: {error}") from error
    return signal.name, serialized
