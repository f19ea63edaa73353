// The data and the results of a task. A large value is offered as a file.

import { token } from "../access.js";
import { readWhole } from "../api.js";
import { notify } from "../ask.js";
import { h, json } from "../dom.js";
import { bytes } from "../format.js";
import { icon } from "../icons.js";
import { block, card } from "../parts.js";
import { search } from "../route.js";

/** The data to show. Celery's message is left out: it has the arguments that `argsrepr` hides. */
export const dataOf = ({ data }) =>
	data?.celery?.envelope ? { ...data, celery: undefined } : data;

/** `name` is "Data" or "Result". Of a large value, only the `size` is known. */
export const valueBlock = (name, id, value, size) =>
	size
		? card(name, null, h("p.inside", download(id, name.toLowerCase(), size)))
		: abridged(name, id, value);

const CHARACTERS_MAX = 50_000;

function abridged(name, id, value) {
	const text = json(value);
	if (text.length <= CHARACTERS_MAX) return block(name, value);
	const whole = download(id, name.toLowerCase(), new Blob([JSON.stringify(value)]).size);
	const rest = h("p.inside", "This is only the beginning. ", whole);
	return block(name, `${text.slice(0, CHARACTERS_MAX)}…`, "text", rest);
}

export function download(id, what, size, step) {
	const [href, file] = [`tasks/${id}/${what}${search({ step })}`, `${id}-${what}.json`];
	const onclick = (event) => {
		if (!token()) return;
		event.preventDefault(); // A link cannot send the token.
		save(href, file).catch((problem) =>
			notify(`The download failed: ${problem.message}.`, { isError: true }),
		);
	};
	return h(
		"a.button",
		{ href, download: file, onclick },
		icon("download"),
		`Download ${bytes(size)}`,
	);
}

async function save(path, file) {
	const href = URL.createObjectURL(await readWhole(path));
	Object.assign(document.createElement("a"), { href, download: file }).click();
	setTimeout(() => URL.revokeObjectURL(href), 60_000);
}
