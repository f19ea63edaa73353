// The field of a dialog that spreads an action on many tasks over some time.

const UNIT_SECONDS = { "": 1, s: 1, m: 60, h: 3_600, d: 86_400 };
const SECONDS_MAX = 7 * 86_400;

function secondsIn(text) {
	const [, count, unit] = /^\s*(\d+(?:\.\d+)?) ?([smhd]?)\s*$/.exec(text.toLowerCase()) ?? [];
	return count * UNIT_SECONDS[unit];
}

function mistakeIn(text) {
	const seconds = secondsIn(text);
	const isValid = !text || (seconds >= 1 && seconds <= SECONDS_MAX);
	return isValid ? "" : "Write a time from 1s to 7d, such as 90s, 10m or 2h.";
}

export const PACE = {
	name: "over",
	label: "Spread them over (optional)",
	example: "10m",
	required: false,
	mistakeIn,
};

/** Convert the value of `PACE` to the field of a request. */
export const paceIn = ({ over }) => (over ? { over: secondsIn(over) } : {});
