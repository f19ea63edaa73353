// Ids and times that increase within a process.

let lastMicroseconds = 0;

/** A UUIDv7 (RFC 9562, §6.2, method 3), so that ids sort by age. */
export function newId(): string {
	const now = newMicroseconds();
	const time = Math.floor(now / 1000)
		.toString(16)
		.padStart(12, "0");
	const fraction = (0x7000 + Math.floor((now % 1000) * 4.096)).toString(16);
	return `${time.slice(0, 8)}-${time.slice(8)}-${fraction}${crypto.randomUUID().slice(18)}`;
}

export function newMicroseconds(): number {
	const now = Date.now() * 1000;
	const wasSetBack = now < lastMicroseconds - 1_000_000;
	lastMicroseconds = wasSetBack ? now : Math.max(now, lastMicroseconds + 1);
	return lastMicroseconds;
}
