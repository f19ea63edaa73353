// Reads the facts that a node sends only within a message. The texts of these messages are frozen.

/** Whether the refusal of a child's resume allows it to run alone. `Obstacle` writes that. */
export const mayRunAlone = (refusal) => refusal.endsWith(" --alone");

/** Whether an `error` says that a step has other inputs. `matching/matching.py` writes that. */
export const hasChangedInputs = (error) => /`quorate resume ID --accept /.test(error ?? "");

/** A task's `waiting_detail` without its subject. `read_only/searches/waiting.py` writes it. */
export const withoutSubject = (detail) => detail.replace("the task ", "");

/** The pieces of a `waiting_detail`. Every second one is the id of a task. */
export const piecesOf = (detail, wordForStatus = String) =>
	detail
		.replace(/(?<=^task \S+, which is )\w+/, wordForStatus)
		.split(/(?<=task |dependency )([0-9a-f-]{36})/);

/** `Retry` or `Ignore` if Celery has gone on in another task. `celery/requests.py` writes that. */
export const celeryEnding = ({ data, result }) =>
	data?.celery?.envelope && typeof result === "string" && /^(Retry|Ignore)\b/.exec(result)?.[1];
