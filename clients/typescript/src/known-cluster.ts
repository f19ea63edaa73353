// Keeps a process with one cluster, even if an address belongs to another or to a replaced one.
// docs/reference/http.md has the rules, under `Quorate-Cluster-Id`. It does no I/O.

const VALID_ID = /^[0-9a-f]{16}(_[0-9a-f]{16}){0,4}$/;
const known = new Map<string, KnownCluster>();

/** The object that all clients and workers of a thread share, if they have the same addresses. */
export function knownCluster(urls: string[]): KnownCluster {
	const key = urls.toSorted().join();
	const cluster = known.get(key) ?? new KnownCluster();
	known.set(key, cluster);
	return cluster;
}

export class KnownCluster {
	/** The first parts of the ids of the clusters to which there is no way back. */
	readonly left = new Set<string>();
	/** They are called when `left` grows, so that they can tell other threads. */
	readonly listeners = new Set<(left: string[]) => void>();
	#id: string | undefined;
	#members = new Set<string>();
	#strangers = new Map<string, string>();

	/** Note the id that a node has sent, if any. Returns why it must not be used, if that is so. */
	meet(url: string, sent: string | undefined): string | undefined {
		const id = sent ?? this.#strangers.get(url);
		if (id === undefined) return this.left.size > 0 ? "it has not joined a cluster yet" : undefined;
		const obstacle = id === this.#id ? undefined : this.#adopt(url, id);
		if (obstacle !== undefined) {
			this.#strangers.set(url, id);
			return `it belongs to the cluster ${id}, ${obstacle}`;
		}
		this.#members.add(url);
		this.#strangers.delete(url);
		return undefined;
	}

	leave(parts: string[]): void {
		if (parts.every((part) => this.left.has(part))) return;
		for (const part of parts) this.left.add(part);
		if (this.#id !== undefined && this.left.has(partsOf(this.#id)[0])) {
			this.#id = undefined;
			this.#members.clear();
		}
		for (const listener of this.listeners) listener([...this.left]);
	}

	#adopt(url: string, id: string): string | undefined {
		const [own, ...replaced] = partsOf(id);
		if (this.left.has(own)) return "which was replaced; only a restart lets this process use it";
		if (this.#id !== undefined) {
			const [former] = partsOf(this.#id);
			if (!this.#members.has(url) && !replaced.includes(former)) return `not to ${this.#id}`;
			replaced.push(former);
		}
		this.leave(replaced);
		this.#id = id;
		return undefined;
	}
}

function partsOf(id: string): [own: string, ...replaced: string[]] {
	return id.split("_", VALID_ID.test(id) ? undefined : 1) as [string];
}
