// The client. It needs only `fetch` and Web Crypto; the worker is in `quorate/worker`.

export { Client, type ClientSettings, type Submission } from "./client.js";
export type { DateTime, Declarations, Sendable, Tagged } from "./declarations.js";
export {
	EncryptionError,
	InvalidValue,
	NoQuorum,
	NoResult,
	OutcomeUnknown,
	QuorateError,
	RequestRefused,
	Restarted,
	TaskCancelled,
	TaskExpired,
	TaskFailed,
} from "./errors.js";
export type {
	Abortable,
	CancelOptions,
	Handle,
	OutputOptions,
	ResumeOptions,
	StepOptions,
} from "./handle.js";
export type { Status, SubmitOptions, Task } from "./tasks.js";
