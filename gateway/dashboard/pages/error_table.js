// A table of failed tasks by their errors. A group with several variants has a row for each.

import { read, SEARCH_MS } from "../api.js";
import { spark } from "../chart.js";
import { h } from "../dom.js";
import { brief, counted, duration, number, time } from "../format.js";
import { mayInGroup, SOME } from "../grants.js";
import { changeAll } from "../many.js";
import { link, none, rowButton, rowLink, table } from "../parts.js";

const NO_VARIANT = "-";
const pathOf = (filter) => [filter.paused ? "tasks" : "failures"];

export const readErrors = (query) => read("tasks/errors", query, SEARCH_MS);

export const totalOf = ({ groups, others }) =>
	groups.reduce((sum, { count }) => sum + count, others);

/** `filter` is that of the request. `heading` is as in `table`. */
export function errorTable(name, response, filter, { ofChildren = false, heading } = {}) {
	const span = `Last ${duration(response.step_seconds * response.groups[0].steps.length)}`;
	const columns = {
		Tasks: "n state",
		Error: "grow lead",
		Types: "short",
		Tenants: "short wide",
		[span]: "wider",
		First: "n wide",
		Last: "n",
		"": "actions",
	};
	const rows = response.groups.flatMap((group) => rowsOf(group, filter, ofChildren));
	return table(name, columns, rows, heading);
}

function rowsOf(group, filter, ofChildren) {
	const { error_group: name, variants, variant_count: count } = group;
	// The content of these tasks is hidden from the user, so the row only links to the latest one.
	if (!mayInGroup("read", group)) {
		const label = rowLink(["tasks", group.last_task_id], name);
		return [{ key: group.last_task_id, cells: [...cells(group, label, filter), ""] }];
	}
	// Empty filters are left out of URLs, so a single space stands for "no error".
	const whole = { ...filter, error_group: name || " " };
	const rows = variants.map((variant) => {
		const variantFilter = { ...whole, error_variant: variant.error_variant };
		const label = labelOf(variant, variantFilter, count > 1 ? null : name);
		return {
			key: `${name}\n${variant.error_variant}`,
			class: count > 1 && "variant",
			cells: [...cells(variant, label, variantFilter), actions(variant, variantFilter, ofChildren)],
		};
	});
	if (count === 1) return rows;
	const more = count - variants.length;
	const note =
		counted(count, "variant") + (more ? `, of which ${number(more)} are not listed` : "");
	const label = [rowLink(pathOf(whole), name, whole), h("div.detail", note)];
	return [{ key: name, cells: [...cells(group, label, whole), ""] }, ...rows];
}

/** The label of a variant's row. `group` is the group's name, or null if a row above shows it. */
function labelOf(
	{ error_variant: variant, last_error: example, last_task_id: id, count },
	variantFilter,
	group,
) {
	const variantName = variant === NO_VARIANT ? "no code or name" : variant;
	const error = count === 1 ? example : group;
	const text = group === null ? variantName : error || "no reason given";
	return [
		count === 1
			? rowLink(["tasks", id], text)
			: rowLink(pathOf(variantFilter), text, variantFilter),
		example && example !== text && h("div.detail", "last: ", link(["tasks", id], example)),
	];
}

const cells = (figures, label, filter) => [
	h("span.tag.bad", `${number(figures.count)} ×`),
	label,
	topName(figures.types, figures.type_count, "type", filter),
	topName(figures.tenants, figures.tenant_count, "tenant", filter),
	spark(figures.steps, `${number(figures.steps.at(-1))} in the newest interval`, "bad"),
	time(figures.first_at),
	time(figures.last_at),
];

/** The type or tenant with the most tasks, and how many others there are. */
function topName(largest, count, field, filter) {
	if (!count) return none();
	const title = largest.map((entry) => `${entry.name}: ${number(entry.count)}`).join("\n");
	return [
		link(pathOf(filter), largest[0].name, { ...filter, [field]: largest[0].name }),
		count > 1 &&
			h(
				"div.detail",
				{ title },
				`and ${(count === 2 && largest[1]?.name) || `${number(count - 1)} more`}`,
			),
	];
}

function actions(variant, variantFilter, ofChildren) {
	const types =
		variant.type_count > 1 ? counted(variant.type_count, "type") : variant.types[0].name;
	const name = `${types}: ${brief(variant.last_error, 60)}`;
	const filter = variantFilter.paused ? variantFilter : { ...variantFilter, status: "failed" };
	const remove = () => changeAll("delete", { ...filter, children: false });
	return (
		mayInGroup("operate", variant) && [
			rowButton("Resume", name, () => changeAll("resume", filter), { queue: SOME }),
			!ofChildren && !filter.paused && rowButton("Delete", name, remove, { queue: SOME }),
		]
	);
}
