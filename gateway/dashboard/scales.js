// Round steps for the axes of charts and timelines.

const CLOCK_STEPS = [
	1, 2, 5, 10, 15, 30, 60, 120, 300, 600, 900, 1800, 3600, 7200, 10800, 21600, 43200,
];
const DAY = 86_400;

/** Round up to 1, 2 or 5 times a power of ten. */
export function roundNumber(value) {
	const power = 10 ** Math.floor(Math.log10(value));
	return [1, 2, 5, 10].find((factor) => factor * power >= value) * power;
}

export const roundCount = (value) => roundNumber(Math.max(1, value));

/** Round up to a duration that a clock would mark, such as 15 s or 6 h. */
export function roundSeconds(seconds) {
	if (seconds < 1) return roundNumber(Math.max(0.001, seconds));
	return (
		CLOCK_STEPS.find((step) => step >= seconds) ?? roundNumber(Math.max(1, seconds / DAY)) * DAY
	);
}

/** The multiples of `step`, from zero to the first that reaches `most`. */
export const multiples = (step, most) =>
	Array.from({ length: Math.ceil(most / step) + 1 }, (_, at) => at * step);

/** Round local times between two times, each as `[milliseconds, label]`. */
export function clockTicks(start, end) {
	const span = (end - start) / 1000;
	const step = Math.min(DAY, roundSeconds(Math.max(60, span / 6)));
	return multiples(step, span + DAY)
		.map((seconds) => new Date(new Date(start).setHours(0, 0, seconds, 0)))
		.filter((date) => date >= start && date <= end)
		.map((date) => [
			date.getTime(),
			step < DAY ? date.toTimeString().slice(0, 5) : date.toDateString().slice(0, 3),
		]);
}

/** A fraction as a length in CSS. */
export const share = (fraction) => `${(100 * fraction).toFixed(2)}%`;
