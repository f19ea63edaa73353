// Describes what a program has thrown, which may be any value. Nothing here throws.

const ERRORS_MAX = 10;

/** The message, and those of the errors that have caused it. */
export function messageOf(thrown: unknown): string {
	const [, ...causes] = withCauses(thrown);
	return [ownMessage(thrown), ...causes.map((each) => `caused by ${summary(each)}`)]
		.filter(Boolean)
		.join("; ");
}

export function nameOf(thrown: unknown): string {
	return (textAt(thrown, "stack") && textAt(thrown, "name")) || "Error";
}

/** The stack, and those of the errors that have caused it. */
export function stackOf(thrown: unknown): string {
	return withCauses(thrown)
		.map((each) => textAt(each, "stack") ?? summary(each))
		.join("\nCaused by: ");
}

/** An error's name and frames. Its message, cause and properties may quote a secret. */
export function masked(thrown: unknown): string {
	const stack = textAt(thrown, "stack");
	if (stack === undefined) return "***";
	const lines = stack.replace(textAt(thrown, "message") ?? "", "").split("\n");
	return [`${nameOf(thrown)}: ***`, ...lines.filter((line) => /^\s+at /.test(line))].join("\n");
}

function withCauses(thrown: unknown): unknown[] {
	const found = new Set([thrown]);
	for (const each of found) {
		if (textAt(each, "message") === undefined) continue; // It is shown as a whole.
		const causes = tried(() => {
			// The last three are those of `AggregateError` and `SuppressedError`.
			const { cause, errors, error, suppressed } = each as Record<string, unknown>;
			return [cause, Array.isArray(errors) ? errors : [], suppressed ? [error, suppressed] : []];
		});
		for (const cause of tried(() => causes?.flat()) ?? []) {
			if (cause != null && found.size < ERRORS_MAX) found.add(cause);
		}
	}
	return [...found];
}

export function summary(thrown: unknown): string {
	return [nameOf(thrown), ownMessage(thrown)].filter(Boolean).join(": ");
}

/** An error's other properties are left out: they often have a request with its credentials. */
function ownMessage(thrown: unknown): string {
	const [message, code] = [textAt(thrown, "message"), textAt(thrown, "code")];
	if (message === undefined) return tried(() => shown(thrown)) ?? "a value that cannot be shown";
	return code && !message.includes(code) ? `${message} (${code})`.trim() : message;
}

function shown(value: unknown): string {
	if (typeof value !== "object") return String(value);
	if (value instanceof Response) return `a response with the status ${value.status}`;
	const text = Array.isArray(value) ? undefined : tried(() => String(value));
	if (text !== undefined && text !== "[object Object]") return text;
	// Inner objects are left out, for the same reason as an error's properties.
	let count = 0;
	return JSON.stringify(value, (_key, part) => {
		if (typeof part === "bigint") return String(part);
		if (typeof part !== "object" || part === null || count++ === 0) return part;
		return part instanceof Error ? summary(part) : "…";
	});
}

function textAt(value: unknown, key: string): string | undefined {
	const found = tried(() => (value as Record<string, unknown>)[key]);
	return typeof found === "string" ? found : undefined;
}

function tried<T>(read: () => T): T | undefined {
	try {
		return read();
	} catch {
		return undefined;
	}
}
