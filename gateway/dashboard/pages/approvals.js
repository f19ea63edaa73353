// The calls of an agent that wait for a person: a part of the task's page.

import { change, newId, part } from "../api.js";
import { ask } from "../ask.js";
import { h, json } from "../dom.js";
import { brief } from "../format.js";
import { actionButton } from "../parts.js";

/** The tool's name, if `signal` is one that approves a tool call of an agent. */
export const toolOf = (signal) => /^approve-(.+)-[0-9a-f]{12}$/.exec(signal ?? "")?.[1];

/** The approvals that the task waits for. They have `arguments` only if the output has them. */
export function approvalsOf(task, output, tree) {
	const hasAsked = [...tree.steps.keys()].some((name) => name.includes("/ask#"));
	return task.blocked_on
		.map((name) => /^signal:([^#]+)/.exec(name)?.[1])
		.filter(toolOf)
		.map(
			(signal) =>
				output.values.find((value) => value?.signal === signal && typeof value.tool === "string") ??
				(hasAsked && { signal, tool: toolOf(signal) }),
		)
		.filter(Boolean);
}

export function approvalPart(task, approval) {
	const text = json(approval.arguments);
	const remark = text
		? /(: |^ +)-?(\d{16}|[\d.]+e\+)/m.test(text) && "Numbers of over 15 digits are rounded here."
		: "Its arguments cannot be shown: they are encrypted, hidden from you, or no longer kept.";
	return h(
		"section.card.block",
		{ key: approval.signal, "aria-label": `Approval ${approval.signal}` },
		h(
			"header",
			h("h2", "The agent wants to call ", h("code", brief(approval.tool, 64))),
			h(
				"div.actions",
				actionButton("Deny", () => decide(task, approval, false), {
					role: "submit",
					queue: task.queue,
				}),
				actionButton("Approve", () => decide(task, approval, true), {
					role: "submit",
					queue: task.queue,
					class: "main",
				}),
			),
		),
		text && h("pre", { tabindex: "0" }, text),
		remark && h("p.inside.quiet", remark),
	);
}

/** Confirm first, because the agent's next question may appear under the pointer. */
function decide(task, { signal, tool }, isApproved) {
	const verb = isApproved ? "Approve" : "Deny";
	return ask({
		question: `${verb} this call of ${brief(tool, 64)}?`,
		detail: isApproved ? "The tool will run." : "The tool will not run, and the model is told so.",
		verb,
		run: () =>
			change("POST", `tasks/${part(task.id)}/signals/${part(signal)}`, {
				id: newId(),
				data: isApproved,
			}),
		done: "The answer was sent.",
	});
}
