// Dialogs that confirm an action, and messages that report its outcome.

import { h, paint } from "./dom.js";
import { button } from "./parts.js";

const NOTICE_MS = 8_000;
const WAITING_MS = 700;
const notices = [];

/** Show a message for a while. `undo` is `{ label, run }`, if the action can be undone. */
export function notify(text, { isError = false, undo, stays = false } = {}) {
	const notice = { text, isError, undo, key: `${performance.now()}` };
	notices.push(notice);
	if (notices.length > 4) notices.shift();
	show();
	if (!isError && !stays) setTimeout(() => close(notice), NOTICE_MS);
	return notice;
}

/** Change the text of a message that `notify` has returned. */
export function updateNotice(notice, text) {
	notice.text = text;
	show();
}

/** Await `run(setText)`. If that takes long, show `text`, which `run` may replace meanwhile. */
export async function waiting(text, run) {
	let notice = null;
	let message = text;
	const timer = setInterval(() => {
		notice ??= notify(message, { stays: true });
		updateNotice(notice, message);
	}, WAITING_MS);
	try {
		return await run((newText) => {
			message = newText;
		});
	} finally {
		clearInterval(timer);
		if (notice) close(notice);
	}
}

/** Say why an action has failed, and whether it is certain that it had no effect. */
export function notifyFailure({ mayHaveHappened, message, code }) {
	// For this code, the node advises programs to repeat the request with the same id.
	const why = code === "outcome_unknown" ? "the cluster has not confirmed it" : message;
	const outcome = mayHaveHappened
		? "This change may have happened, so check before you repeat it"
		: "Nothing was changed";
	notify(`${outcome}: ${why}.`, { isError: true });
}

export function close(notice, then) {
	const at = notices.indexOf(notice);
	if (at >= 0) notices.splice(at, 1);
	show();
	then?.();
}

function show() {
	paint(
		document.getElementById("notices"),
		notices.map((notice) =>
			h(
				"p",
				{ key: notice.key, class: notice.isError ? "bad" : "" },
				notice.text,
				notice.undo && button(notice.undo.label, () => close(notice, notice.undo.run)),
				button("✕", () => close(notice), { class: "plain", "aria-label": "Close" }),
			),
		),
	);
}

/**
 * Ask for confirmation. Resolves to the values of the `fields` if the user agrees, and otherwise to
 * null. Each field is `{ name, label, example, required, value, mistakeIn, rows }`.
 * `mistakeIn(text)` returns an error message, or "" if the text is valid.
 * A `choice` is `{ name, legend, options }`, with a label for each value. None is preselected.
 * The button's label is `verb`, by default the first word of the question. If `verb` is null, the
 * dialog can only be closed.
 */
export function confirmDialog({
	question,
	detail,
	fields = [],
	choice,
	verb = question.split(" ")[0],
	isDangerous = false,
}) {
	return new Promise((resolve) => {
		const box = open("ask", [
			h("h2", question),
			detail && h("p", detail),
			h(
				"form",
				{ method: "dialog" },
				fields.map(inputField),
				choice && radios(choice),
				button(verb ? "Cancel" : "Close", () => box.close("no"), {
					autofocus: isDangerous || !verb,
				}),
				verb &&
					h(
						"button",
						{
							value: "yes",
							class: isDangerous ? "main danger" : "main",
							autofocus: !isDangerous && !fields.length,
						},
						verb,
					),
			),
		]);
		box.onclose = () => {
			const values = new FormData(box.querySelector("form"));
			resolve(box.returnValue === "yes" ? Object.fromEntries(values) : null);
			box.remove();
		};
	});
}

function inputField(field, at) {
	const { name, label, example, required = true, value = null, mistakeIn, rows } = field;
	const validate = ({ target }) => target.setCustomValidity(mistakeIn(target.value));
	const input = h(rows ? "textarea" : "input", {
		rows,
		name,
		placeholder: example,
		value,
		required,
		oninput: mistakeIn && validate,
		autofocus: at === 0,
		autocomplete: "off",
	});
	return h("label", label, input);
}

const radios = ({ name, legend, options }) =>
	h(
		"fieldset",
		h("legend", legend),
		Object.entries(options).map(([value, label]) =>
			h("label", h("input", { type: "radio", name, value, required: true }), label),
		),
	);

/** Open a dialog. Escape closes it. */
export function open(name, content) {
	document.querySelector("dialog")?.remove();
	const box = document.createElement("dialog");
	box.className = name;
	document.getElementById("dialogs").append(box);
	paint(box, content);
	const title = box.querySelector("h2");
	title.id = "dialog-title";
	box.setAttribute("aria-labelledby", title.id);
	box.onclose = () => box.remove();
	box.showModal();
	return box;
}

/** Ask as `confirmDialog` does, and act if the user agrees. */
export async function ask({ run, done, undo, ...question }) {
	const values = await confirmDialog(question);
	if (values) await act(() => run(values), done, undo);
}

/** Run an action, and show its outcome. `done` is a text, or a function of the action's result. */
export async function act(run, done, undo) {
	let result;
	try {
		result = await run();
	} catch (problem) {
		return notifyFailure(problem);
	}
	notify(typeof done === "function" ? done(result) : done, { undo });
	document.dispatchEvent(new Event("changed"));
}
