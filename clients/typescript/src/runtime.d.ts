// The parts of Node.js that the worker uses, so that the build needs no other package.

declare module "node:worker_threads" {
	class Port {
		postMessage(message: unknown): void;
		on<Value>(event: "message" | "error" | "exit", listener: (value: Value) => void): void;
	}

	export class Worker extends Port {
		constructor(source: string, options: { eval: true; workerData: unknown });
		terminate(): Promise<number>;
		unref(): void;
	}
	export const parentPort: Port;
	export const workerData: unknown;
}

declare module "node:timers/promises" {
	export function setImmediate(): Promise<void>;
	export function setTimeout(
		ms: number,
		value: null,
		options: { signal: AbortSignal; ref: boolean },
	): Promise<null>;
}

declare module "node:process" {
	const process: Record<
		"on" | "off" | "prependListener",
		(event: "exit" | "SIGTERM", listener: () => void) => void
	>;
	export default process;
}

declare module "node:events" {
	export function getEventListeners(target: EventTarget, name: string): unknown[];
}

declare module "node:buffer" {
	export const Buffer: {
		from(content: Uint8Array | string, encoding?: "latin1"): Uint8Array & Latin1;
	};
	interface Latin1 {
		toString(encoding: "latin1"): string;
	}
}

declare module "node:util" {
	export function inspect(value: unknown, options: Record<string, unknown>): string;
}
