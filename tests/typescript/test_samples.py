"""What Python sends fits the JSON Schema and the generated types, and comes back the same."""

import json
import re
import socket
from contextlib import chdir, suppress
from typing import Any, NamedTuple

import msgpack
import pytest
from jsonschema_rs import Draft202012Validator

from quorate import task
from quorate.cli.codegen.catalogue import catalogue_of
from quorate.cli.codegen.typescript import typescript_of
from quorate.conversion.values import plain, to_text
from quorate.worker.kept_values import kept_result
from tests.conversion.samples import SAMPLES, cases_of
from tests.typescript import misread
from tests.typescript.project import Runtime

pytestmark = [pytest.mark.long, pytest.mark.filterwarnings("ignore")]

# What the released manual says: of an `int`, "a value beyond 2^53 throws `InvalidValue`"; and "an
# object for a class may have an unknown field only if it also has all declared fields".
AS_DOCUMENTED = re.compile(r"'int'.*a number cannot hold exactly|dry_run is unknown, and may be")


class Samples(NamedTuple):
    handlers: dict[str, Any]
    catalogue: dict[str, Any]
    values: list[tuple[str, str, Any]]  # The task type, `arguments` or `result`, and the value.


def handler_of(hint):
    def same(value: hint) -> hint: ...

    return task("same", context=False)(same)


@pytest.fixture(scope="module")
def samples(tmp_path_factory):
    with chdir(tmp_path_factory.mktemp("samples")), socket.socket(socket.AF_UNIX) as bound:
        bound.bind("socket")  # For the sample of `SocketPath`.
        cases = {f"misread {each.place}": each for each in misread.cases()}
        for name in SAMPLES:
            cases |= {f"{name} {each.place}": each for each in cases_of(name)}
        handlers, values = {name: handler_of(each.hint) for name, each in cases.items()}, []
        for name, handler in handlers.items():
            value = cases[name].value
            with suppress(TypeError, ValueError):  # Python does not send it.
                values.append((name, "arguments", {"value": plain(handler.encode(value))}))
            with suppress(TypeError, ValueError):
                values.append((name, "result", kept_result(value, handler.returns, 1 << 20)[0]))
        assert len(values) > 1.8 * len(cases)
        yield Samples(handlers, catalogue_of(handlers), values)


def through_typescript(project, samples):
    declared = typescript_of(samples.catalogue).partition("Declarations<Tasks> = ")[2]
    (project.directory / "declared.js").write_text(f"let d = {declared}console.log('%j', d)")
    given = json.loads(project.call("node", "declared.js")) | {"values": samples.values}
    (project.directory / "samples.msgpack").write_bytes(msgpack.packb(given))
    return zip(samples.values, Runtime(project, "node", []).run("samples"), strict=True)


def read(handler, kind, stored):
    if kind == "result":
        return handler.returns.read(stored)
    return handler.annotations["value"].read(stored["value"])


def keys_in(value):
    """Python ignores a field of another class, which a program in TypeScript would believe."""
    if isinstance(value, dict):
        return {key: keys_in(each) for key, each in value.items()}
    return [*map(keys_in, value)] if isinstance(value, list) else None


def test_the_json_schema_accepts_each_value(samples):
    validator = Draft202012Validator(samples.catalogue)

    faults = [
        f"{name}, {kind}: {error.message}"
        for name, kind, value in samples.values
        for error in validator.iter_errors({name: {kind: json.loads(to_text(value))}})
    ]

    assert not faults, "\n".join(faults)


def test_python_reads_the_same_after_typescript_has_read_and_written_it(project, samples):
    faults = []
    for (name, kind, stored), outcome in through_typescript(project, samples):
        if "error" in outcome:
            if not AS_DOCUMENTED.search(name + outcome["error"]):
                faults.append(f"{name}: {outcome['error']}")
            continue
        sent, handler = msgpack.unpackb(bytes(outcome["sent"])), samples.handlers[name]
        is_same = sent == stored or read(handler, kind, sent) == read(handler, kind, stored)
        if not is_same or keys_in(sent) != keys_in(stored):
            faults.append(f"{name}, {kind}: {stored} became {sent}")

    assert not faults, "\n".join(faults)


def test_what_typescript_reads_has_its_generated_type(project, samples):
    lines = [
        f"fits<Tasks[{json.dumps(name)}]['{kind}']>(read({outcome['literal']}));"
        for (name, kind, _), outcome in through_typescript(project, samples)
        if "literal" in outcome
    ]
    # Through a function, a literal may have further fields, as a value that is read may.
    head = "declare function fits<T>(value: T): void;\ndeclare function read<T>(value: T): T;\n"
    source = typescript_of(samples.catalogue) + head + "\n".join(lines)
    (project.directory / "literals.mts").write_text(source)

    options = ("--strict", "--noEmit", "--module", "nodenext", "--skipLibCheck")
    assert project.call("tsc", *options, "literals.mts") == ""
