"""The package in the kinds of projects that people have: CommonJS, bundles, and no build step."""

import json
import re
import shutil
import tarfile
import tomllib
from uuid import uuid4

import pytest

from tests.manual.pages import block
from tests.typescript.project import COMMANDS, ROOT, RUNTIMES, Project, Runtime, require

pytestmark = pytest.mark.long

PACKAGE = ROOT / "clients/typescript"
PROGRAM = """
import { Client } from "quorate";
import { GiveUp, Worker } from "quorate/worker";

async function main(queue: string) {
    const worker = new Worker({ queues: [queue], handlers: { a() { throw new GiveUp("no"); } } });
    worker.run();
    const handle = await new Client().submit("a", null, { queue });
    console.log(await handle.result().catch((error) => `${error.name} ${error.task.error}`));
    await worker.stop();
}
main(process.argv[2]);
"""


def printed(project, urls, name, file):
    require(COMMANDS[name][0])
    return project.call(*COMMANDS[name], file, str(uuid4()), QUORATE_URL=urls[0])


@pytest.mark.scan
def test_the_package_has_the_version_of_the_project_and_no_dependencies():
    package = json.loads((PACKAGE / "package.json").read_text())
    version = tomllib.loads((ROOT / "pyproject.toml").read_text())["project"]["version"]

    assert package["version"] == re.sub(r"\.?(?=[a-z])", "-", version, count=1)
    assert "dependencies" not in package


def test_npm_packs_and_tests_a_fresh_clone(tmp_path):
    require("node", "npm", "tsc")
    shutil.copy(ROOT / "LICENSE", tmp_path)
    built = shutil.ignore_patterns("dist", "LICENSE", "node_modules", "*.tgz")
    clone = Project(shutil.copytree(PACKAGE, tmp_path / "clients/typescript", ignore=built))

    archive = clone.call("npm", "pack", "--offline", "--silent", "--cache=npm").strip()
    report = clone.call("npm", "test", "--offline", "--cache=npm")

    with tarfile.open(clone.directory / archive) as packed:
        names = {each.removeprefix("package/") for each in packed.getnames()}
    assert {"README.md", "LICENSE", "dist/index.js", "dist/cjs/package.json"} <= names
    assert re.search("pass [1-9]", report)


@pytest.mark.parametrize("module", ["node16", "commonjs"])
def test_a_commonjs_project_has_the_types_and_runs(project, urls, module):
    (project.directory / "common.cts").write_text(PROGRAM)
    shutil.copy(project.directory / "tasks.ts", project.directory / "generated.cts")
    options = ("--strict", "--skipDefaultLibCheck", "--target", "es2022", "--module", module)

    project.call("tsc", *options, "common.cts", "generated.cts", "process.d.ts")

    for name in ("node", "node24", "bun", "deno"):
        assert printed(project, urls, name, "common.cjs") == "TaskFailed no\n"
    older = ("node", "--no-experimental-require-module", "common.cjs", str(uuid4()))
    assert project.call(*older, QUORATE_URL=urls[0]) == "TaskFailed no\n"


@pytest.mark.parametrize(
    ("name", "form", "file"),
    [
        *((name, "esm", "bundle.mjs") for name in ("node", "bun", "deno")),
        ("node24", "cjs", "bundle.cjs"),
    ],
)
def test_a_minified_bundle_runs_without_the_package(project, urls, tmp_path, name, form, file):
    require("esbuild")
    (project.directory / "bundled.mts").write_text(PROGRAM)
    options = ("--bundle", "--minify", "--platform=node", f"--format={form}")

    project.call("esbuild", "bundled.mts", *options, f"--outfile={tmp_path / file}")

    assert printed(Project(tmp_path), urls, name, file) == "TaskFailed no\n"


@pytest.mark.parametrize("name", RUNTIMES[1:])
def test_the_example_runs_without_a_build(project, urls, name):
    with Runtime(project, name, urls).running("example/worker"):
        story = printed(project, urls, name, "example/story.ts")

    assert "<p>Once upon a time there was a queue.</p>" in story
    assert block("docs/integrations/typescript.md", "event: end", "text") in story


def test_buns_server_keeps_the_quiet_stream_of_the_example_open(project, urls):
    (project.directory / "quiet.mjs").write_text("""
        import { Client } from "quorate";
        import { words } from "./example/routes.ts";
        const { id } = await new Client().submit("story.write", "x", { queue: "none", ttl: 15 });
        const server = Bun.serve({ hostname: "127.0.0.1", port: 0, fetch: (r) => words(r, id) });
        console.log(await (await fetch(server.url)).text().finally(() => server.stop()));
    """)

    assert '"TaskExpired"' in printed(project, urls, "bun", "quiet.mjs")
