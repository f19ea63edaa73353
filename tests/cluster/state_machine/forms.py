"""Whether these tests use the state machine's sources or its compiled form."""

from inspect import isfunction

import pytest

from quorate.cluster.state_machine.machine import StateMachine

IS_COMPILED = not isfunction(StateMachine.apply_entry)

sources_only = pytest.mark.skipif(
    IS_COMPILED, reason="compiled code cannot be patched or inspected"
)
