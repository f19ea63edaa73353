// What these programs use of the runtime, whose own types are not installed.

declare const process: {
	stdin: unknown;
	argv: string[];
	env: Record<string, string | undefined>;
	on(signal: string, listener: () => void): void;
	once(signal: string, listener: () => void): void;
	exit(status: number): never;
};

declare module "node:fs";
declare module "node:readline";
