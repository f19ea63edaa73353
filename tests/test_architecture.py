"""Rules for the source code: which module may import which, and what has no side effects."""

from __future__ import annotations

import ast
import re
from collections.abc import Iterable, Iterator
from functools import cache
from graphlib import TopologicalSorter
from pathlib import Path
from typing import NamedTuple

import pytest

from quorate.conversion.hints import syntax_of

pytestmark = pytest.mark.scan

ROOT = Path(__file__).resolve().parent.parent
# Each package may import only the ones before it.
PACKAGES = (
    "base", "cluster", "runtime", "protocol", "conversion", "tracing", "logs", "client", "gateway",
    "worker", "node", "cli", "testing", "chaos",
)  # fmt: skip
# These are for programs, and no package imports them.
INTEGRATIONS = ("types", "queuesync", "celery", "django", "pydantic_ai", "sentry", "sqlalchemy")
# Tables of names, which any package may use.
NAMES = ("exports", "exception_names")
# Only these may import `cluster`. So clients and workers load nothing of a node.
OF_NODES = ("cluster", "gateway", "node", "cli", "testing", "chaos")
FUNCTION_LINES_MAX = 50

# The files and folders of the state machine, in layers. Each may import only those before it, even
# for type checking. A feature's `records.py` counts as one of the records, if it imports no more
# than they may. So the layers below a feature can read its records.
NEW_FEATURES = "*"  # All that are not listed. They may not import each other.
LAYERS = {
    "values": (
        "sharded_dict", "sorted_records", "queue_patterns", "model", "bodies", "packing",
        "search_cache", "event_history", "commands", "queries", "paging", "scope", "descriptions",
    ),
    "records": ("records",),
    "the state": (
        "parts", "state", "layouts", "registry", "calendar", "event_dates", "memory", "archive",
        "statistics",
    ),
    "a task's life": ("flow_control", "holding_back", "tasks", "scheduling"),
    "submissions": ("type_options", "idempotency", "unique", "debounce", "submitting"),
    "features": (
        "events_part", "operations", "schedules", "archiving",
        NEW_FEATURES, "messages", "audit", "erasing", "resubmitting",
    ),
    "queries": ("read_only",),
    "the machine": (
        "all_parts", "timers", "versions", "general_commands", "handlers", "hashing", "machine",
        "snapshot", "new_cluster",
    ),
}  # fmt: skip
# Files and folders that share the place of another, so that both may import each other.
SAME_PLACE = {
    "workflows.steps": "tasks",
    "former_rules.former_error_filter": "records",
    "former_rules.former_resumes": "tasks",
    "former_rules.former_isolation": "scheduling",
    "former_rules.former_passes": "scheduling",
}
# The only imports in the other direction, and why.
UPWARD = {
    ("parts", "state"): "the state holds its parts, and their functions take the state",
}

# The same for `quorate/worker/`. A module belongs to its closest entry.
WORKER_LAYERS = {
    "what handlers import": (
        "steps.errors", "steps.interpreter.blocks", "steps.interpreter.compensation", "steps.step",
        "resources", "retry",
        "batch_item", "kept_values", "cancellation", "task_log", "context", "batch_order",
        "signatures", "progress", "renames", "inbox", "notifications",
        "readings", "other_verbs", "outcome_options", "many_items", "handler", "typed_handlers",
        "tasks", "schedules", "middleware",
        "webhook_pace", "webhook_requests", "webhooks", "builtin_tasks",
    ),
    "finding handlers": ("loading",),
    "outcomes": ("exceptions", "outcomes", "batches"),
    "the session": ("session",),
    "running handlers": ("steps", "runs", "processes", "executor", "batch_run"),
    "the worker": ("burst", "settings", "worker"),
}  # fmt: skip
# The only imports in the other direction, all for type checking alone.
WORKER_UPWARD = {
    ("task_log", "context"): "a logger asks its context whether the run is replaying",
    ("context", "steps.workflow"): "a context passes its steps to the run's workflow",
    ("context", "steps.running.engine"): "its progress and output pass the run's engine",
    ("steps.step", "steps.workflow"): "a step belongs to a workflow",
    ("handler", "schedules"): "a handler holds its schedules",
}

# The files and folders of two packages. Each may import only those before it, even for typing.
PROTOCOL_LAYERS = ("types", "wire", "validation")
GATEWAY_LAYERS = (
    "time_slices", "schema", "access", "responses", "delivery", "server", "routing", "statistics",
    "problems", "submitting", "resources", "pages", "websocket_calls", "websocket", "app", "proxy",
)  # fmt: skip

# Libraries that only these modules may import.
SEAMS = {
    "pysyncobj": {"cluster/raft/pysyncobj_adapter.py"},
    "docker": {"chaos/targets/engine.py"},
    "boto3": {"node/backup_storage/s3.py"},
    "botocore": {"node/backup_storage/s3.py"},
    "cryptography": {"quorate/conversion/encryption/keys.py"},
    "jwt": {"gateway/access/signed_tokens.py"},
    "pyrage": {"node/backup_storage/age.py"},
    "pydantic": {"quorate/conversion/pydantic_types.py", "quorate/conversion/json_schemas.py"},
    "opentelemetry": {
        f"quorate/tracing/{name}.py" for name in ("export", "provider", "sampling", "spans")
    },
    "tests": set(),  # An installation has no tests.
    "sentry_sdk": set(),  # Only `quorate.sentry` imports it.
    "django": set(),  # Only `quorate.django` imports Django.
    "celery": set(),  # Likewise `quorate.celery`.
    "kombu": set(),
    "pydantic_ai": set(),  # Likewise `quorate.pydantic_ai`.
    "sqlalchemy": set(),  # Likewise `quorate.sqlalchemy`.
}

# Modules that may read clocks or use randomness, and why. `chaos` may do so everywhere, with seeded
# generators. Any module may handle dates and ids that it was given.
CLOCKS = re.compile(r"time\b|datetime\.\w+\.(now|utcnow|today)\b")
RANDOMNESS = re.compile(r"(random|secrets|uuid\.uuid[14678]|os\.(urandom|getrandom))\b")
SEAMS_OF_TIME = {
    "cluster/host.py": "the calendar from which the leader takes wall time",
    "quorate/base/system/files.py": "Windows gets time to release a file",
    "cluster/snapshots/fork.py": "the process that writes a snapshot pauses",
    "quorate/protocol/wire/ids.py": "a UUIDv7 begins with the time when it was made",
    "quorate/protocol/wire/ages.py": "an age in a filter counts from now",
    "quorate/base/system/clocks.py": "timers must run in tests that freeze the time",
    "quorate/base/system/processes.py": "on macOS, a thread looks whether the parent has died",
    "quorate/cli/up/demo.py": "prints how many seconds each step took",
    "quorate/worker/retry.py": "turns the time that a handler has chosen into a delay",
    "quorate/worker/builtin_tasks.py": "the built-in types put a timestamp into their results",
    "quorate/worker/steps/running/staying.py": "measures the CPU time that a replay would take",
    "quorate/worker/webhooks.py": "workers on different loops share the rest of a receiver",
    "quorate/logs.py": "limits how often a line is repeated",
    "node/backup_storage/s3.py": "a thread repeats failed requests for a limited time",
    "quorate/tracing/spans.py": "spans of the past need the time when they ended",
    "quorate/worker/session/heartbeat_process.py": "sends heartbeats on time, without a loop",
    "quorate/worker/session/watchdog.py": "watches an event loop from another process",
    "node/queuesync/frames.py": "limits how long a frame and a worker's wait may take",
    "quorate/cli/up/running.py": "prints how long the cluster took to start",
}
SEAMS_OF_RANDOMNESS = {
    "cluster/host.py": "election timeouts and incarnations are random",
    "quorate/conversion/encryption/keys.py": "keys and nonces",
    "quorate/worker/webhook_pace.py": "the jitter of deferred deliveries",
    "quorate/worker/webhooks.py": "the jitter of retries",
    "quorate/tracing/sampling.py": "the ids of traces",
    "quorate/protocol/wire/ids.py": "the ids of tasks, workers and requests",
}

PURE = ("cluster.state_machine", "base.values")
IMPURE = {
    "time", "datetime", "random", "secrets", "uuid",
    "asyncio", "concurrent", "ctypes", "decimal", "io", "logging", "mmap", "multiprocessing",
    "os", "pathlib", "select", "selectors", "shutil", "signal", "socket", "socketserver", "ssl",
    "subprocess", "sys", "tempfile", "threading", "urllib", "http",
}  # fmt: skip
IMPURE_CALLS = {"open", "print", "input", "hash", "id", "set", "frozenset", "float", "globals"}

# Ways to print, and the modules that may use them. These modules escape what they print.
PRINTING = re.compile(
    r"print|pprint\b.*|rich\b.*|traceback\.print_\w+|logging\.(StreamHandler|basicConfig)"
    r"|click\.(s?echo|echo_via_pager|confirm|prompt|progressbar|get_\w+_stream)"
    r"|sys\.(__)?std(out|err)(__)?(?!\w)(?!\.(isatty|fileno|flush|encoding|reconfigure)\b).*"
)
SEAMS_OF_PRINTING = {
    "quorate/runtime/terminal.py": "escapes and prints",
    "quorate/logs.py": "its formatters escape each record",
    "quorate/cli/up/narration.py": "adds colours to escaped text",
    "quorate/cli/commands/__init__.py": "replaces a closed standard output",
    "quorate/cli/commands/calls.py": "asks an escaped question",
    "quorate/cli/commands/login.py": "asks a constant question",
    "chaos/commands.py": "asks a constant question",
}

# The fields that hold payloads, and the names of records whose payloads are not a stored task's.
PAYLOADS = {"payload", "result", "progress"}
NOT_STORED = {"command", "new", "definition", "self", "saved"}

NAMELESS = {"utils", "util", "helpers", "helper", "manager", "misc", "common", "data", "info"}


class Module(NamedTuple):
    """One parsed source file."""

    path: str  # Relative to the repository's root.
    tree: ast.Module
    nodes: tuple[ast.AST, ...]  # All nodes of the syntax tree, because `ast.walk` is slow.
    imports: tuple[tuple[str, int], ...]  # What `imports_in` finds.

    @property
    def package(self) -> str:
        return _name_of(self).partition(".")[0]


def paths_in(*folders: str) -> Iterator[str]:
    for folder in folders:
        for path in sorted((ROOT / folder).rglob("*.py")):
            yield path.relative_to(ROOT).as_posix()


def paths_of(*packages: str) -> Iterator[str]:
    """The files of these packages or modules of `quorate`, where they are in the repository."""
    for package in packages:
        place = (ROOT / "quorate" / package).resolve().relative_to(ROOT).as_posix()
        yield from paths_in(place) if (ROOT / place).is_dir() else [f"{place}.py"]


@cache
def source() -> tuple[Module, ...]:
    """All modules of the packages."""
    return tuple(read(path) for path in paths_of(*PACKAGES))


@pytest.fixture(scope="module", autouse=True)
def _free_source() -> Iterator[None]:
    """Free the parsed sources afterwards, so that later garbage collections need not scan them."""
    yield
    source.cache_clear()


def read(path: str) -> Module:
    tree = syntax_of((ROOT / path).read_text())
    nodes = tuple(ast.walk(tree))
    return Module(path, tree, nodes, tuple(imports_in(nodes, path)))


def state_machine() -> list[Module]:
    """The modules of the state machine, and the values that it imports."""
    return [module for module in source() if any(is_within(_name_of(module), p) for p in PURE)]


def imports_in(
    nodes: Iterable[ast.AST], path: str, prefix: str = "quorate."
) -> Iterator[tuple[str, int]]:
    """The names that the file imports anywhere, without *prefix*, and their lines."""
    for node in nodes:
        if isinstance(node, ast.Import):
            names = [alias.name for alias in node.names]
        elif isinstance(node, ast.ImportFrom):
            assert node.level == 0, f"{path}:{node.lineno} imports relatively"
            assert node.module is not None
            names = [node.module, *(f"{node.module}.{alias.name}" for alias in node.names)]
        else:
            continue
        yield from ((name.removeprefix(prefix), node.lineno) for name in names)


def is_within(name: str, package: str) -> bool:
    return name == package or name.startswith(f"{package}.")


def test_the_source_is_found() -> None:
    found = {each.stem for each in (ROOT / "quorate").glob("[a-z]*") if each.name != "py.typed"}

    assert found == {*PACKAGES, *INTEGRATIONS, *NAMES}, "give each its place in the layers"
    assert {module.package for module in source()} == set(PACKAGES)
    assert len(state_machine()) >= 4


@pytest.mark.parametrize("package", PACKAGES)
def test_packages_import_one_way(package: str) -> None:
    above = [*PACKAGES[PACKAGES.index(package) + 1 :], *INTEGRATIONS]
    above += ["gateway"] if package == "worker" else []
    wrong = [
        f"{module.path}:{line} imports {name}"
        for module in source()
        if module.package == package
        for name, line in imports_in(module.nodes, module.path, prefix="")
        if any(is_within(name, f"quorate.{other}") for other in above)
    ]

    assert not wrong


def test_clients_and_workers_do_not_import_the_cluster() -> None:
    others = [each for each in (*PACKAGES, *INTEGRATIONS, *NAMES) if each not in OF_NODES]
    wrong = [
        f"{path}:{line} imports {name}"
        for path in paths_of("__init__", "__main__", *others)
        for name, line in read(path).imports
        if is_within(name, "cluster")
    ]

    assert not wrong


def test_no_imports_are_circular() -> None:
    """Imports that only type checkers see are allowed: they never run."""
    modules = {_name_of(module): module for module in source()}
    graph = {}
    for name, module in modules.items():
        found = {imported for imported, _line in imports_in(_without_typing(module), module.path)}
        packages = {imported.rpartition(".")[0] for imported in found & modules.keys()}
        graph[name] = (found & modules.keys()) - packages - {name}

    tuple(TopologicalSorter(graph).static_order())  # CycleError names the modules of the cycle.


@pytest.mark.parametrize(
    ("package", "layers"), [("protocol", PROTOCOL_LAYERS), ("gateway", GATEWAY_LAYERS)]
)
def test_no_import_runs_upwards_in_a_package(package: str, layers: tuple[str, ...]) -> None:
    names = (_name_of(module) for module in source())
    parts = {name.split(".")[1] for name in names if name.startswith(f"{package}.")}
    upward = [
        f"{module.path}:{line} imports {name}"
        for rank, layer in enumerate(layers)
        for module in source()
        if is_within(_name_of(module), f"{package}.{layer}")
        for name, line in module.imports
        if any(is_within(name, f"{package}.{above}") for above in layers[rank + 1 :])
    ]

    assert parts == set(layers), "give each its place in the layers"
    assert not upward


def _lines_of_code(function: ast.FunctionDef | ast.AsyncFunctionDef) -> int:
    docstring = ast.get_docstring(function, clean=False) or ""
    return (function.end_lineno or 0) - function.lineno + 1 - len(docstring.splitlines())


def test_no_function_is_too_long() -> None:
    wrong = [
        f"{module.path}:{node.lineno} {node.name}"
        for module in source()
        for node in module.nodes
        if isinstance(node, ast.FunctionDef | ast.AsyncFunctionDef)
        and _lines_of_code(node) > FUNCTION_LINES_MAX
    ]

    assert not wrong


def test_the_state_machine_imports_nothing_of_ours_but_itself_and_the_values() -> None:
    wrong = [
        f"{module.path}:{line} imports {name}"
        for module in state_machine()
        for name, line in module.imports
        if any(is_within(name, package) for package in PACKAGES)
        and not any(is_within(name, package) for package in PURE)
    ]

    assert not wrong


def test_the_state_machine_has_layers() -> None:
    prefix = "cluster.state_machine."
    order = [name for layer in LAYERS.values() for name in layer]
    modules = {
        _name_of(module).removeprefix(prefix): module
        for module in source()
        if _name_of(module).startswith(prefix)
    }

    def top(name: str) -> str:
        places = (place for each, place in SAME_PLACE.items() if is_within(name, each))
        return next(places, name.partition(".")[0])

    def rank(name: str) -> int:
        return order.index(top(name) if top(name) in order else NEW_FEATURES)

    def imports_of(name: str) -> list[str]:
        found = (each.removeprefix(prefix) for each, _line in modules[name].imports)
        return [each for each in found if each in modules and "__init__" not in modules[each].path]

    def is_records(name: str) -> bool:
        return rank(name) <= rank("records") or all(map(is_records, imports_of(name)))

    upward = {
        (name, imported)
        for name in modules
        for imported in imports_of(name)
        if top(imported) != top(name) and rank(imported) >= rank(name)
        if top(name) == "records" or not (imported.endswith(".records") and is_records(imported))
    }

    assert upward == set(UPWARD)
    assert set(order) - {NEW_FEATURES} <= modules.keys()


def test_the_worker_has_layers() -> None:
    prefix = "worker."
    order = [name for layer in WORKER_LAYERS.values() for name in layer]
    modules = {
        _name_of(module).removeprefix(prefix): module
        for module in source()
        if module.path.startswith("quorate/worker/") and not module.path.endswith("/__init__.py")
    }

    def rank(name: str) -> int:
        return order.index(name if name in order else name.partition(".")[0])

    upward = {
        (name, imported)
        for name, module in modules.items()
        for imported in (each.removeprefix(prefix) for each, _line in module.imports)
        if imported in modules and rank(imported) > rank(name)
    }

    assert upward == set(WORKER_UPWARD)


@pytest.mark.parametrize(
    ("folder", "allowed"),
    [
        ("worker/steps/core", "core matching errors kinds step versions"),
        ("worker/steps/matching", "core matching kinds patches plain_data versions"),
        (
            "worker/steps/running",
            "core matching running interpreter errors kinds patches plain_data step versions",
        ),
        *((each, "adapters errors step") for each in INTEGRATIONS),
    ],
)
def test_the_parts_of_the_step_engine_keep_to_their_interfaces(folder: str, allowed: str) -> None:
    names = (name for path in paths_of(folder) for name, _line in read(path).imports)
    used = {name.split(".")[2] for name in names if name.startswith("worker.steps.")}

    assert used <= set(allowed.split())


@pytest.mark.parametrize(("library", "allowed"), SEAMS.items())
def test_a_library_is_imported_only_where_it_may_be(library: str, allowed: set[str]) -> None:
    users = {
        module.path
        for module in source()
        for name, _line in module.imports
        if is_within(name, library)
    }

    assert users <= allowed


@pytest.mark.parametrize(
    ("names", "seams"),
    [(CLOCKS, SEAMS_OF_TIME), (RANDOMNESS, SEAMS_OF_RANDOMNESS)],
    ids=["clocks", "randomness"],
)
def test_clocks_and_randomness_are_used_only_where_they_may_be(
    names: re.Pattern[str], seams: dict[str, str]
) -> None:
    users = {
        module.path
        for module in source()
        if module.package != "chaos" and any(map(names.match, _imported_names_used(module)))
    }

    assert users == set(seams), "add a module with its reason, or remove it"


@pytest.mark.parametrize(
    ("code", "needs_reason"),
    [
        ("from time import monotonic as now; now()", True),
        ("import datetime as dt; dt.date.today().year", True),
        ("from datetime import datetime; field(default_factory=datetime.now)", True),
        ("from uuid import uuid4; uuid4()", True),
        ("import os.path; os.urandom(8)", True),
        ("from datetime import datetime, time; datetime.combine(day, time.min)", False),
        ("import uuid; uuid.UUID(secrets.text)", False),
    ],
)
def test_only_reading_a_clock_or_drawing_needs_a_reason(code: str, needs_reason: bool) -> None:
    tree = ast.parse(code)

    used = _imported_names_used(Module("example.py", tree, tuple(ast.walk(tree)), ()))

    assert any(CLOCKS.match(name) or RANDOMNESS.match(name) for name in used) == needs_reason


def test_the_state_machine_imports_nothing_impure() -> None:
    wrong = [
        f"{module.path}:{line} imports {name}"
        for module in state_machine()
        for name, line in module.imports
        if name.split(".", maxsplit=1)[0] in IMPURE
    ]

    assert not wrong


def test_the_state_machine_calls_nothing_impure() -> None:
    wrong = [
        f"{module.path}:{node.lineno} calls {node.func.id}"
        for module in state_machine()
        for node in module.nodes
        if isinstance(node, ast.Call)
        and isinstance(node.func, ast.Name)
        and node.func.id in IMPURE_CALLS
        and not _is_constant_set(module, node)
        and not (node.func.id == "float" and _compares_data(module))
    ]

    assert not wrong


def _compares_data(module) -> bool:
    """Users' data has floats. Only queries compare it, and actions get their results by the log."""
    return str(module.path).endswith("records/argument_search.py")


def test_the_state_machine_knows_no_floats() -> None:
    wrong = [
        f"{module.path}:{node.lineno}"
        for module in state_machine()
        if not _compares_data(module)
        for node in module.nodes
        if (isinstance(node, ast.Constant) and isinstance(node.value, float))
        or (isinstance(node, ast.BinOp) and isinstance(node.op, ast.Div))
    ]

    assert not wrong


def test_the_state_machine_iterates_over_no_set() -> None:
    """The order of a set differs between processes; the order of a dict does not."""
    wrong = [
        f"{module.path}:{iterated.lineno}"
        for module in state_machine()
        for iterated in _iterated(module.nodes)
        if isinstance(iterated, ast.Set | ast.SetComp)
        or (
            isinstance(iterated, ast.Call)
            and isinstance(iterated.func, ast.Name)
            and iterated.func.id in {"set", "frozenset"}
        )
    ]

    assert not wrong


def test_only_one_module_reads_stored_payloads() -> None:
    """Other modules may assign a payload, compare it with None, or pass it on to be read."""
    wrong = [
        f"{module.path}:{node.lineno} reads {ast.unparse(node)}"
        for module in state_machine()
        for parent in module.nodes
        for node in ast.iter_child_nodes(parent)
        if isinstance(node, ast.Attribute)
        and node.attr in PAYLOADS
        and isinstance(node.ctx, ast.Load)
        and ast.unparse(node.value) not in NOT_STORED
        and not _leaves_payload_unread(parent)
        and not module.path.endswith("archive/rows.py")  # It packs them as they are.
        and not module.path.endswith("exporting.py")  # It runs outside nodes.
    ]

    assert not wrong


def test_no_http_client_of_ours_repeats_a_request_by_itself() -> None:
    """aiohttp repeats requests unless the session has the response class `SentOnce`."""
    wrong = [
        f"{module.path}:{node.lineno}"
        for module in source()
        for node in module.nodes
        if isinstance(node, ast.Call)
        and ast.unparse(node.func).endswith("ClientSession")
        and not any(
            keyword.arg == "response_class" and "SentOnce" in ast.unparse(keyword.value)
            for keyword in node.keywords
        )
    ]

    assert not wrong


def test_only_the_terminal_module_prints() -> None:
    """Use `echo` of `quorate/runtime/terminal.py`, which escapes control characters."""
    wrong = [
        f"{module.path}:{line} uses {name}"
        for module in source()
        for name, line in (*module.imports, *_dotted_names(module))
        if PRINTING.fullmatch(name)
        and (module.path not in SEAMS_OF_PRINTING or name.endswith(("print", "echo")))
    ]

    assert not wrong


def test_every_file_says_what_it_is() -> None:
    begins_with_docstring = re.compile(r'(\s|#.*\n)*r?"""\s*[^\s"]')

    assert not [
        path
        for path in (*paths_of(*PACKAGES), *paths_in("tests"))
        if not begins_with_docstring.match((ROOT / path).read_text())
    ]


def test_no_module_has_a_name_that_says_nothing() -> None:
    parts = {
        module.path: set(module.path.removesuffix(".py").split("/")) & NAMELESS
        for module in source()
    }

    assert not {path: names for path, names in parts.items() if names}


def test_only_packages_say_what_they_export() -> None:
    wrong = [
        module.path
        for module in source()
        if not module.path.endswith("/__init__.py")
        for node in module.tree.body
        if isinstance(node, ast.Assign)
        and any(isinstance(name, ast.Name) and name.id == "__all__" for name in node.targets)
    ]

    assert not wrong


def _leaves_payload_unread(use: ast.AST) -> bool:
    if isinstance(use, ast.Compare):
        return isinstance(use.ops[0], ast.Is | ast.IsNot)
    called = ast.unparse(use.func) if isinstance(use, ast.Call) else ""
    passes_on = ("blob_bytes", "read", "StepOutcome", "add_with_payload")
    return called.startswith("payloads.") or called.endswith(passes_on)


def _dotted_names(module: Module) -> Iterator[tuple[str, int]]:
    """Each whole name such as `sys.stdout.write` that the module uses, and its line."""
    inner = {id(node.value) for node in module.nodes if isinstance(node, ast.Attribute)}
    for node in module.nodes:
        if isinstance(node, ast.Attribute | ast.Name) and id(node) not in inner:
            parts, first = [], node
            while isinstance(first, ast.Attribute):
                parts.append(first.attr)
                first = first.value
            if isinstance(first, ast.Name):
                yield ".".join((first.id, *reversed(parts))), node.lineno


def _imported_names_used(module: Module) -> Iterator[str]:
    """The full name of each use of an import, such as `datetime.date.today` for `date.today`."""
    origins = {}
    for node in module.nodes:
        if isinstance(node, ast.ImportFrom):
            origins |= {a.asname or a.name: f"{node.module}.{a.name}" for a in node.names}
        elif isinstance(node, ast.Import):
            for alias in node.names:
                origin = alias.name if alias.asname else alias.name.partition(".")[0]
                origins[alias.asname or origin] = origin
    for name, _line in _dotted_names(module):
        first, dot, rest = name.partition(".")
        if first in origins:
            yield origins[first] + dot + rest


def _name_of(module: Module) -> str:
    """The name under which the module is imported, without `quorate.`."""
    path = module.path.removeprefix("quorate/")
    return path.removesuffix(".py").removesuffix("/__init__").replace("/", ".")


def _without_typing(module: Module) -> Iterator[ast.AST]:
    """The syntax nodes of *module*, without those under `if TYPE_CHECKING`."""
    body = [
        statement
        for statement in module.tree.body
        if not (isinstance(statement, ast.If) and ast.unparse(statement.test) == "TYPE_CHECKING")
    ]
    return ast.walk(ast.Module(body, []))


def _is_constant_set(module: Module, call: ast.Call) -> bool:
    """Whether the call creates a constant of the module. Such sets are only used with `in`."""
    return any(
        isinstance(statement, ast.Assign | ast.AnnAssign) and call in ast.walk(statement)
        for statement in module.tree.body
    )


def _iterated(nodes: Iterable[ast.AST]) -> Iterator[ast.expr]:
    for node in nodes:
        if isinstance(node, ast.For | ast.AsyncFor | ast.comprehension):
            yield node.iter
