"""A stream acts like a list of values, wherever they are stored."""

import random

import pytest

from quorate.base.values.rule_versions import NEWEST_VERSION
from quorate.cluster.state_machine.machine import StateMachine
from quorate.cluster.state_machine.records.sources import Sources
from quorate.cluster.state_machine.records.streams import (
    Stream,
    size_of,
    stream_of_values,
    values_of_stream,
)


def change(rng, stream, values):
    """Make a random change to *stream*, and return *values* with the same change."""
    if rng.random() < 0.6:
        sizes = rng.choices((0, 1, 40, 300, 900), k=rng.randrange(5))
        added = [rng.randbytes(size) for size in sizes]
        stream.extend(added)
        return values + added
    if rng.random() < 0.5:
        size_max = rng.randint(0, stream.size + 100)
        stream.trim(size_max)
        while size_of(values) > size_max:
            values = values[1:]
        return values
    at = rng.randint(0, len(values))
    size = rng.randint(1, 4)
    kept = [(each, values[each : each + size]) for each in range(at, len(values), size)]
    kept = [pair for pair in kept if rng.random() < 0.7]
    stretches = [stream.stretch(stream.dropped + first, len(part)) for first, part in kept]
    stream.truncate(stream.dropped + at)
    for each in stretches:
        stream.put_back(each)
    return values[:at] + [value for _, part in kept for value in part]


@pytest.mark.parametrize("seed", range(3))
def test_a_stream_keeps_its_values_and_only_the_bodies_that_they_need(seed):
    rng, state = random.Random(seed), StateMachine().state
    state.machine_version = NEWEST_VERSION
    stream, values = Stream(1), []
    stream.sources = Sources(1)

    for _ in range(1_000):
        values = change(rng, stream, values)
        stream.store_buffer(state.store)
        copy = stream_of_values(values_of_stream(stream))
        assert (repr(copy), copy.memory) == (repr(stream), stream.memory)
        stream = rng.choice((stream, copy))

        read = stream.read(stream.dropped, len(stream))
        contents = {
            span: state.bodies.get(span.body)[span.begin : span.end]
            for span in read
            if not isinstance(span, bytes)
        }
        assert [contents.get(each, each) for each in read] == values
        assert {span.body for span in stream.spans} == {span.body for span in contents}
        assert stream.size == size_of(values)
