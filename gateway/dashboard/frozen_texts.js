// Reads the facts that a node sends only within a message. The texts of these messages are frozen.

/** The children that the error of a stopped retry names. `AnewOptions` writes them. */
export const stoppedBy = ({ status, error }) =>
	status === "failed" && error?.startsWith("retry_stopped") ? error.split(" --anew ").slice(1) : [];

/** Why a child can only run alone, from a preview's `needs_alone`. `Obstacle` writes that. */
export const obstacleIn = (refusal) => ({
	reason: refusal.replace(/^.*?, and |\. To .*$| [0-9a-f-]{36}/g, ""),
	canResumeAncestor: refusal.includes("retry that ancestor"),
	mayHaveCompensated: refusal.includes("must start over"),
});

/** A task's `waiting_detail` without its subject. `searches/waiting.py` writes it. */
export const withoutSubject = (detail) => detail.replace("the task ", "");

/** The pieces of a `waiting_detail`. Every second one is the id of a task. */
export const piecesOf = (detail, wordForStatus = String) =>
	detail
		.replace(/(?<=^task \S+, which is )\w+/, wordForStatus)
		.split(/(?<=task |dependency )([0-9a-f-]{36})/);

/** `Retry` or `Ignore` if Celery has gone on in another task. `celery/requests.py` writes that. */
export const celeryEnding = ({ data, result }) =>
	data?.celery?.envelope && typeof result === "string" && /^(Retry|Ignore)\b/.exec(result)?.[1];
