// Reads the facts that a node sends only within a message. The texts of these messages are frozen.

/** The children that the error of a stopped retry names. `AnewOptions` writes them. */
export const stoppedBy = ({ status, error }) =>
	status === "failed" && error?.startsWith("retry_stopped") ? error.split(" --anew ").slice(1) : [];
