// Warnings about values, which would otherwise repeat for every task.

const WARNINGS_MAX = 20; // For each owner, because its keys may come from the data.
const warned = new WeakMap<object, Set<string>>();

/** Print `message`, unless there has been a warning for this `key` of `owner`. */
export function warnOnce(owner: object, key: string, message: string): void {
	const known = warned.get(owner) ?? new Set();
	if (known.has(key) || known.size >= WARNINGS_MAX) return;
	warned.set(owner, known.add(key));
	console.warn(`quorate: ${message}`);
}
