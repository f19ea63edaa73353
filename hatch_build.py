"""Build hook: puts the parts into the package, and compiles modules to C on request.

Compiling takes minutes, so by default these modules run interpreted. With QUORATE_COMPILED=1, the
build fails if they cannot be compiled. With `auto`, it leaves them interpreted in that case.

The compiled modules are installed in a separate folder, with a hash of their sources and of all
sources that they import. They are used only while this hash matches the installed sources
(`quorate/base/compiled.py`).
"""

from __future__ import annotations

import importlib.util
import os
import shutil
import subprocess
import sys
import sysconfig
import tempfile
from pathlib import Path
from types import ModuleType
from typing import Any

from hatchling.builders.hooks.plugin.interface import BuildHookInterface

ROOT = Path(__file__).resolve().parent
PARTS = ("cluster", "gateway", "node", "chaos")  # In the repository, `quorate` has links to them.
COMPILED = "QUORATE_COMPILED"
# pip installs the compiler apart from the newer mypy of `make check`, so compiled modules must pass
# both. The pin is exact because mypyc makes the code that nodes run, and the rules below avoid the
# bugs of this version. After a change, run the gate, `python-3.14-wheel` and the benchmarks.
COMPILER = ("mypy[mypyc]==1.20.2", "setuptools>=75")
# Only the modules that process every task. The others gain little from compilation.
STATE_MACHINE = (
    "event_history", "hashing", "machine", "model",
    "sharded_dict", "sorted_records", "state", "timers", "versions",
    "archive.blocks", "archive.lookups", "archive.rows", "archive.terms", "archiving.sealing",
    "archive.index", "store.records", "store.receipts", "store.space", "store.writes",
    "flow_control.lines", "flow_control.savings", "flow_control.usage", "records.ready.turn_order",
    "memory.disk_quota", "memory.quota", "records.disk_use", "records.protected",
    "operations.bulk_operations", "operations.records",
    "records.dead_letters", "records.durations", "idempotency.records", "records.keys",
    "records.limit_registry", "records.limiters", "records.queues", "records.tables",
    "records.ready.partitions", "records.turns", "records.sizes", "records.ready.sub_queues",
    "records.task_filter", "records.task_index", "records.tasks", "type_options.records",
    "unique.records", "records.ready.worker_groups", "records.workers",
    "statistics.figures", "statistics.records", "statistics.sampling", "statistics.counting",
    "records.ready.tenant_bundles", "records.ready.precedence",
    "records.ready.bundles", "records.ready.worker_pools", "records.steps", "workflows.records",
    "scheduling.isolation", "scheduling.paused_queues",
    "scheduling.agenda", "scheduling.scheduler", "scheduling.workers", "scheduling.assignments",
    "scheduling.hidden_lists", "flow_control.saver_search",
    "scheduling.batches", "scheduling.dropped_leases", "records.ready.gathering",
    "memory.notification_space", "submitting.origins", "submitting.adding", "submitting.same_id",
    "submitting.triage", "idempotency.idempotency_keys", "event_dates",
    "tasks.backoff", "tasks.cancellation", "tasks.deadlines",
    "holding_back.records", "holding_back.streaks",
    "tasks.timeouts",
    "unique.duplicates", "tasks.retries",
    "tasks.durations", "tasks.leases", "tasks.outcomes", "tasks.overruns", "submitting.submissions",
    "tasks.suspects", "tasks.transitions", "tasks.uploads",
    "former_rules.former_isolation", "former_rules.former_passes",
    "workflows.adding", "workflows.children", "workflows.endings", "workflows.runs",
    "workflows.steps.dependencies", "workflows.steps.family", "workflows.steps.holds",
    "workflows.steps.step_attempts", "workflows.steps.step_limits", "workflows.steps.step_pages",
    "workflows.steps.step_space", "workflows.steps.steps", "workflows.steps.urgency",
)  # fmt: skip
# Do not add modules with `async def`. This mypyc compiles async iterators to code that crashes, and
# its coroutine functions give wrong answers to the garbage collector.
CLUSTER = (
    "codec", "raft.log", "raft.progress", "transport.wire",
    "replication.admission", "replication.sequencer", "replication.proposals",
)  # fmt: skip
# Do not compare plain tuples with `is` in compiled modules: mypyc copies tuples of a fixed length.
# Give no dataclass there a field that is a tuple of a fixed length: its setter leaks the items.
# Do not add `bytes` with `+` there, but use `join`: this mypyc never frees the left operand.
# `scripts/test-python` must run the tests of every compiled module on the optimized wheel.
WORKER = ("session.prefetch", "session.held_leases", "session.lease_board")
BASE = (
    "crash_points", "values.events", "values.new_task", "values.payloads", "values.rule_versions",
)  # fmt: skip
MODULES = (
    *(f"quorate.base.{name}" for name in BASE),
    *(f"quorate.cluster.state_machine.{name}" for name in STATE_MACHINE),
    *(f"quorate.cluster.{name}" for name in CLUSTER),
    *(f"quorate.worker.{name}" for name in WORKER),
)
IMPORTS = f"""
import importlib
for name in {MODULES}:
    importlib.import_module(name)
"""
LIST_SOURCES = """
import os, sys, quorate
for name, module in sys.modules.items():
    if name.startswith("quorate."):
        print(os.path.relpath(module.__file__, quorate.__path__[0]))
"""
TRIAL = """
from inspect import isfunction
from quorate.cluster.state_machine.commands import Tick
from quorate.cluster.state_machine.machine import StateMachine
assert not isfunction(StateMachine.apply_entry), "the sources were imported"
StateMachine().apply_entry((Tick(),), index=1, term=1, cluster_time_ms=1, wall_time_ms=1)
"""


class CustomBuildHook(BuildHookInterface[Any]):
    """Adds the parts and the compiled modules to a wheel. An editable one gets only the latter."""

    def dependencies(self) -> list[str]:
        # The build imports the modules, so it needs Quorate's own dependencies too.
        will_compile = _wish() != "0" and not _obstacle()
        return [*COMPILER, *self.metadata.core.dependencies] if will_compile else []

    def initialize(self, version: str, build_data: dict[str, Any]) -> None:
        if version != "editable":
            build_data["force_include"] |= {str(ROOT / part): f"quorate/{part}" for part in PARTS}
        elif not all((ROOT / "quorate" / part).is_dir() for part in PARTS):
            sys.exit(
                "An editable installation needs the symbolic links in quorate/. Install without"
                " --editable, or clone with `git clone -c core.symlinks=true`"
            )
        if _wish() == "0":
            return
        if obstacle := _obstacle():
            self._give_up(obstacle)
            return
        try:
            self._built = Path(tempfile.mkdtemp(prefix="quorate-build-"))
            sources = _copy_package(self._built / "copy")
            files = _compile(sources, self._built)
            _try_out(sources, self._built, files)
        except (Exception, SystemExit) as error:  # noqa: BLE001 - `_give_up` reports it.
            self._give_up(str(error))
            return
        build_data["pure_python"] = False
        build_data["infer_tag"] = True
        key = "force_include_editable" if version == "editable" else "force_include"
        build_data.setdefault(key, {}).update(files)

    def finalize(self, version: str, build_data: dict[str, Any], artifact_path: str) -> None:  # noqa: ARG002 - hatchling defines the signature.
        if hasattr(self, "_built"):
            shutil.rmtree(self._built, ignore_errors=True)

    def _give_up(self, reason: str) -> None:
        # pip shows the output of a build only if the build fails.
        if _wish() == "1":
            sys.exit(f"{COMPILED} is 1, but Quorate cannot be compiled: {reason}")
        self.app.display_warning(f"Quorate will run interpreted: {reason}")


def _wish() -> str:
    """Whether to compile: `0`, `1` or `auto`."""
    wish = os.environ.get(COMPILED) or "0"
    if wish not in {"0", "1", "auto"}:
        sys.exit(f"{COMPILED} must be 0, 1 or auto, not {wish!r}")
    return "0" if os.environ.get(_compiled().INTERPRETED) else wish


def _obstacle() -> str:
    """Why this host cannot compile; empty if it can."""
    if sys.implementation.name != "cpython" or sysconfig.get_config_var("Py_GIL_DISABLED"):
        return "this Python implementation is not tested"
    command = (os.environ.get("CC") or sysconfig.get_config_var("CC") or "cc").split()[0]
    if shutil.which(command) is None:
        return f"no C compiler found ({command})"
    header = Path(sysconfig.get_path("include"), "Python.h")
    return "" if header.exists() else f"the Python headers are not installed ({header})"


def _copy_package(root: Path) -> Path:
    """Copy the package into *root* as a wheel has it, so that no link is needed. Returns *root*."""
    # Any Python that runs from the checkout writes and renames files there during the copy.
    caches = "__pycache__"
    links_and_caches = shutil.ignore_patterns(*PARTS, caches)
    shutil.copytree(ROOT / "quorate", root / "quorate", ignore=links_and_caches)
    for part in PARTS:
        shutil.copytree(ROOT / part, root / "quorate" / part, ignore=shutil.ignore_patterns(caches))
    return root


def _compile(root: Path, scratch: Path) -> dict[str, str]:
    """Compile in *scratch*. Returns the path of each built file and where to install it."""
    from mypyc.build import mypycify  # noqa: PLC0415 - only installed when needed.
    from setuptools import Distribution  # noqa: PLC0415

    compiled = _compiled()
    sources = [f"{name.replace('.', '/')}.py" for name in MODULES]
    options = [
        "--config-file=",
        "--ignore-missing-imports",
        "--follow-imports=silent",  # `make check` reports the type errors of all other modules.
        f"--cache-dir={scratch / 'cache'}",
    ]
    imported = _run(IMPORTS + LIST_SOURCES, root, scratch, **{compiled.INTERPRETED: "1"})
    fingerprint = compiled.fingerprint(root / "quorate", imported.splitlines())
    before = Path.cwd()
    os.chdir(root)
    try:
        extensions = mypycify(
            [*options, *sources],
            opt_level=os.environ.get("MYPYC_OPT_LEVEL", "2"),
            debug_level="0",
            multi_file=True,
            group_name=compiled.GROUP,
            target_dir=str(scratch / "c"),
        )
        distribution = Distribution({"name": "quorate", "ext_modules": extensions})
        command: Any = distribution.get_command_obj("build_ext")
        command.build_lib = str(scratch / "lib")
        command.build_temp = str(scratch / "temp")
        command.parallel = os.cpu_count()
        command.ensure_finalized()
        command.run()
    finally:
        os.chdir(before)
    built = scratch / compiled.SOURCES
    built.write_text(fingerprint)
    files = {str(built): f"{compiled.PACKAGE}/{compiled.SOURCES}"}
    for path in (scratch / "lib").rglob(f"*{sysconfig.get_config_var('EXT_SUFFIX')}"):
        name = ".".join(path.relative_to(scratch / "lib").parts)
        is_library = name.startswith(compiled.LIBRARY)
        files[str(path)] = name if is_library else f"{compiled.PACKAGE}/{name}"
    if len(files) != len(MODULES) + 2:
        raise RuntimeError(f"compilation gave {len(files)} files for {len(MODULES)} modules")
    return files


def _try_out(root: Path, scratch: Path, files: dict[str, str]) -> None:
    """Check that the compiled modules can be imported and can apply an entry.

    Raises:
        RuntimeError: they cannot; the message contains Python's error output.
    """
    site = scratch / "site"
    for built, place in files.items():
        (site / place).parent.mkdir(parents=True, exist_ok=True)
        shutil.copy(built, site / place)
    _run(IMPORTS + TRIAL, root, site)


def _run(program: str, root: Path, site: Path, **environment: str) -> str:
    """Run a Python program that imports from *root* and *site*. Return its output."""
    # pip adds the build dependencies only to this process's `sys.path`, so pass them on.
    path = os.pathsep.join([str(site), str(root), *sys.path])
    done = subprocess.run(  # noqa: S603 - runs our own code with this interpreter.
        [sys.executable, "-B", "-c", program],
        env={**os.environ, **environment, "PYTHONPATH": path},
        cwd=root,
        capture_output=True,
        text=True,
        check=False,
    )
    if done.returncode:
        raise RuntimeError(f"the modules do not work: {done.stderr.strip()[-500:]}")
    return done.stdout


def _compiled() -> ModuleType:
    """Load `quorate/base/compiled.py` from its path: Quorate is not installed yet."""
    if (there := sys.modules.get("quorate_base_compiled")) is not None:
        return there
    path = ROOT / "quorate/base/compiled.py"
    spec = importlib.util.spec_from_file_location("quorate_base_compiled", path)
    assert spec is not None
    assert spec.loader is not None
    module = sys.modules["quorate_base_compiled"] = importlib.util.module_from_spec(spec)
    spec.loader.exec_module(module)
    return module
