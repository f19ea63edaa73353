// Lets the tabs of one login take turns with its refresh token.
//
// 1. A duplicated tab gets a copy of `sessionStorage`, and so the same refresh token.
// 2. Many providers take a refresh token once, and end the whole login if it comes again.
// 3. So a tab renews under a lock, and leaves the newest tokens where the others look first.
//
// The tokens are shared through the Cache API, which outlives the tabs. So they are encrypted, with
// a key that only these tabs have.

const NAME = "quorate-logins";
const LOGINS_MAX = 50;
const IV_BYTES = 12;

/**
 * Call `renew` with the newest value that any tab with this `secret` has returned from it, or with
 * `undefined`. Resolves to what it returns.
 */
export async function inTurn(secret, renew) {
	// The start of the digest is the key. Its end, which reveals nothing of that, names the place.
	const digest = await crypto.subtle.digest("SHA-512", new TextEncoder().encode(secret));
	const uses = ["encrypt", "decrypt"];
	const key = await crypto.subtle.importKey("raw", digest.slice(0, 32), "AES-GCM", false, uses);
	const place = `/${NAME}/${new Uint32Array(digest.slice(48)).join("-")}`;
	// If the browser stores nothing, one tab alone still works.
	const run = async () => {
		const value = await renew(await read(place, key).catch(() => {}));
		await write(place, key, value).catch(() => {});
		return value;
	};
	return navigator.locks.request(place, run);
}

async function read(place, key) {
	const bytes = await (await caches.match(place, { cacheName: NAME }))?.arrayBuffer();
	if (!bytes) return undefined;
	const method = { name: "AES-GCM", iv: bytes.slice(0, IV_BYTES) };
	return new Response(await crypto.subtle.decrypt(method, key, bytes.slice(IV_BYTES))).json();
}

async function write(place, key, value) {
	const iv = crypto.getRandomValues(new Uint8Array(IV_BYTES));
	const plain = new TextEncoder().encode(JSON.stringify(value));
	const encrypted = await crypto.subtle.encrypt({ name: "AES-GCM", iv }, key, plain);
	const cache = await caches.open(NAME);
	await cache.put(place, new Response(new Blob([iv, encrypted])));
	for (const oldest of (await cache.keys()).slice(0, -LOGINS_MAX)) await cache.delete(oldest);
}
