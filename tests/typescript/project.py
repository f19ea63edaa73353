"""An empty project, into which the packed package is installed, with the programs of the tests."""

import json
import os
import shutil
import subprocess
import sys
from contextlib import contextmanager
from pathlib import Path

import pytest

ROOT = Path(__file__).parents[2]
EXAMPLE = ROOT / "examples/typescript"
KEY = f"one:{bytes(range(32)).hex()}"
PATH = os.pathsep.join([str(Path(sys.prefix, "programs")), os.environ["PATH"]])
COMMANDS = {
    "node": ["node"],
    "node-websocket": ["node", "--experimental-websocket", "--no-warnings"],
    "node24": ["node24"],  # Unlike Node.js 20, it has a WebSocket without a flag.
    "bun": ["bun", "--no-install"],
    "deno": [
        "deno",
        "run",
        "--allow-net=127.0.0.1",
        "--allow-env",
        "--allow-read",
        "--allow-write",
    ],
}
RUNTIMES = ["node", "node24", "bun", "deno"]
# None of the programs may ask for updates or send reports.
OFFLINE = {"DENO_NO_UPDATE_CHECK": "1", "DO_NOT_TRACK": "1", "npm_config_update_notifier": "false"}


def require(*programs):
    for name in programs:
        if shutil.which(name, path=PATH) is None:
            stop = pytest.fail if os.environ.get("CI") else pytest.skip
            stop(f"{name} is missing: run scripts/install-typescript .venv long")


class Project:
    def __init__(self, directory):
        self.directory, self.root = directory, ROOT
        own = {k: v for k, v in os.environ.items() if not k.startswith("QUORATE_")}
        self.environment = own | OFFLINE | {"PATH": PATH, "QUORATE_ENCRYPTION_KEYS": KEY}

    def build(self, root=ROOT, *, archive=None):
        """Use the programs and the generator of the sources at *root*, and their package."""
        require("node", "npm", "tsc")
        archive = archive or self.call(root / "scripts/pack-typescript", self.directory).strip()
        self.root, self.archive = root, archive
        (self.directory / "package.json").write_text('{"type": "module"}')
        self.call("npm", "install", "--offline", "--no-audit", "--no-fund", "--cache=npm", archive)
        for each in root.glob("tests/typescript/*.ts"):
            shutil.copy(each, self.directory)
        shutil.copytree(root / EXAMPLE.relative_to(ROOT), self.directory / "example")
        files = sorted(root.glob("tests/typescript/*handlers.py"))
        modules = [f"tests.typescript.{each.stem}" for each in files]
        codegen = (sys.executable, "-m", "quorate", "codegen", *modules, "--output=tasks.ts")
        self.call(*codegen, PYTHONPATH=str(root))
        options = {"strict": True, "target": "es2022", "module": "nodenext", "types": []}
        options |= {"outDir": "out", "skipDefaultLibCheck": True}
        options |= {"rewriteRelativeImportExtensions": True}
        (self.directory / "tsconfig.json").write_text(json.dumps({"compilerOptions": options}))
        self.call("tsc")

    def call(self, *command, **variables):
        done = subprocess.run(
            command,
            cwd=self.directory,
            env=self.environment | variables,
            capture_output=True,
            text=True,
            timeout=120,
            check=False,
        )
        assert done.returncode == 0, done.stdout + done.stderr
        return done.stdout


class Runtime:
    """Runs the compiled programs against a cluster. Each gets one argument, as JSON."""

    def __init__(self, project, name, urls):
        require(COMMANDS[name][0])
        self.project = project
        self.name = name
        self.variables = {"QUORATE_URL": ",".join(urls)}

    def command(self, program, given):
        return [*COMMANDS[self.name], f"out/{program}.js", json.dumps(given)]

    def run(self, program, given=None):
        """The lines that the program prints, as JSON."""
        printed = self.project.call(*self.command(program, given), **self.variables)
        return [json.loads(line) for line in printed.splitlines()]

    def evaluate(self, *expressions):
        return self.run("evaluate", expressions)

    @contextmanager
    def running(self, program, given=None, **settings):
        with subprocess.Popen(
            self.command(program, given or settings),
            cwd=self.project.directory,
            env=self.project.environment | self.variables,
            stdin=subprocess.PIPE,
            stdout=subprocess.PIPE,
            text=True,
        ) as process:
            try:
                yield process
            finally:
                process.kill()
