// Cron expressions in words. An expression that would need a long sentence is left as it is.

// Both lists are indexed by cron's numbers: Sunday is 0 or 7, and January is 1.
const DAYS = "Sunday Monday Tuesday Wednesday Thursday Friday Saturday Sunday".split(" ");
const MONTHS =
	" January February March April May June July August September October November December".split(
		" ",
	);
const SHORTHANDS = {
	"@hourly": "0 * * * *",
	"@daily": "0 0 * * *",
	"@weekly": "0 0 * * 0",
	"@monthly": "0 0 1 * *",
	"@yearly": "0 0 1 1 *",
};
const NUMBERS = /^\d+(,\d+){0,3}$/; // A list of up to four numbers.

/** For example, `30 8 * * mon-fri` is `at 08:30, Monday to Friday`. */
export function inWords(expression) {
	const fields = (SHORTHANDS[expression] ?? expression).toLowerCase().split(/\s+/);
	if (fields.length < 5) return expression;
	// The field for the second is optional.
	const [second, minute, hour, day, month, weekday] = ["0", ...fields].slice(-6);
	const clock = clockOf(second, minute, hour);
	const dates = datesOf(day, month, weekday);
	if (!clock || dates === null) return expression;
	if (dates) return `${clock}, ${dates}`;
	return clock.startsWith("at") ? `every day ${clock}` : clock;
}

const twoDigits = (digits) => digits.padStart(2, "0");
const joinWithAnd = (words) => words.join(", ").replace(/, ([^,]*)$/, " and $1");

/** A field such as `*` as `every minute`. Null unless it divides `whole` into even intervals. */
function every(field, unit, whole) {
	const step = field === "*" ? 1 : Number(/^\*\/(\d+)$/.exec(field)?.[1]); // NaN for other forms.
	if (whole % step !== 0) return null;
	return step === 1 ? `every ${unit}` : `every ${step} ${unit}s`;
}

/** The times of day in words, or null if there is no short form. */
function clockOf(second, minute, hour) {
	if (second !== "0") return minute === "*" && hour === "*" ? every(second, "second", 60) : null;
	const [, from, until] = /^(\d+)-(\d+)$/.exec(hour) ?? [];
	const often = every(minute, "minute", 60);
	if (often && from) return `${often} from ${twoDigits(from)}:00 to ${twoDigits(until)}:59`;
	if (often) return hour === "*" ? often : null;
	if (!/^\d+$/.test(minute)) return null;
	const at = (hourText) => `${twoDigits(hourText)}:${twoDigits(minute)}`;
	if (NUMBERS.test(hour)) return `at ${joinWithAnd(hour.split(",").map(at))}`;
	if (from) return `every hour from ${at(from)} to ${at(until)}`;
	const hourly = every(hour, "hour", 24);
	return hourly && `${hourly} at :${twoDigits(minute)}`;
}

/** The days in words: "" for every day, and null if there is no short form. */
function datesOf(day, month, weekday) {
	const months = month === "*" ? "the month" : named(month, MONTHS);
	if (!months || (day !== "*" && weekday !== "*")) return null;
	if (day === "l") return `on the last day of ${months}`;
	if (day !== "*")
		return NUMBERS.test(day) ? `on day ${joinWithAnd(day.split(","))} of ${months}` : null;
	const days = weekday === "*" ? "" : named(weekday, DAYS);
	return days === null || month === "*" ? days : `${days} in ${months}`.trim();
}

/** A field such as `1-5,sun` with full `names`, or null if a part of it has no name. */
function named(field, names) {
	const nameOf = (value) =>
		names[Number(value)] ?? names.find((name) => name.slice(0, 3).toLowerCase() === value);
	const ranges = field
		.replace("0-7", "0-6") // Otherwise the whole week would be "Sunday to Sunday".
		.split(",")
		.map((range) => range.split("-").map(nameOf));
	return ranges.flat().every(Boolean) ? joinWithAnd(ranges.map((ends) => ends.join(" to "))) : null;
}
