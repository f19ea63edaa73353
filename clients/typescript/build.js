// Compiles src/ to ES modules in dist/, and to CommonJS in dist/cjs/. It needs only `tsc`.

import { spawnSync } from "node:child_process";
import { cpSync, existsSync, readFileSync, rmSync, writeFileSync } from "node:fs";
import { fileURLToPath } from "node:url";

const COMMON_JS = '{ "type": "commonjs" }\n';

/** `tsc` takes a file's format from the nearest package.json, so it gets the sources twice. */
function compile() {
	cpSync("src", "dist/src", { recursive: true });
	cpSync("src", "dist/src/cjs", { recursive: true });
	rmSync("dist/src/cjs/runtime.d.ts");
	writeFileSync("dist/src/cjs/package.json", COMMON_JS);
	const compilerOptions = { rootDir: ".", verbatimModuleSyntax: false };
	const project = { extends: "../../tsconfig.json", compilerOptions, include: ["."], exclude: [] };
	writeFileSync("dist/src/tsconfig.json", JSON.stringify(project));
	const { status } = spawnSync("tsc --project dist/src", { shell: true, stdio: "inherit" });
	rmSync("dist/src", { recursive: true });
	if (status !== 0) {
		console.error("The build has failed. It needs tsc 5.7 or later, which `npm install` gets.");
		process.exit(1);
	}
	writeFileSync("dist/cjs/package.json", COMMON_JS);
}

/** The session and its imports as one script. A thread could not find a file in a bundle. */
function sessionScript() {
	const names = new Set(["./session.js"]);
	const modules = [];
	for (const name of names) {
		const code = readFileSync(`dist/cjs/${name}`, "utf8");
		for (const [, imported] of code.matchAll(/require\("(\.\/.+?)"\)/g)) names.add(imported);
		modules.push(`"${name}"(exports, require) {\n${code}}`);
	}
	return `import("node:worker_threads").then((threads) => {
		const modules = { ${modules.join(",\n")} };
		const loaded = { "node:worker_threads": threads };
		const load = (name) => {
			if (!loaded[name]) modules[name]((loaded[name] = {}), load);
			return loaded[name];
		};
		load("./session.js");
	});`;
}

process.chdir(fileURLToPath(new URL(".", import.meta.url)));
rmSync("dist", { recursive: true, force: true });
compile();
const script = JSON.stringify(sessionScript());
writeFileSync("dist/session-source.js", `export const source = ${script};\n`);
writeFileSync("dist/cjs/session-source.js", `exports.source = ${script};\n`);
if (existsSync("../../LICENSE")) cpSync("../../LICENSE", "LICENSE");
