// The current user's token.
//
// The token is in `sessionStorage`, and each request sends it in a header. A cookie would be less
// safe, because pages of other sites or ports could make the browser send it. The browser deletes
// the token when the tab is closed.

const KEY = "token";
const RENEWAL_KEY = "renewal"; // Only after a login with an issuer.
const RENEWAL_SHARE = 0.75; // A token is renewed after this part of its life.
const AGAIN_MS = 5_000; // After a renewal has failed.
const PATIENCE_MS = 10_000;
const LAST_MS = 2_000; // A token may expire on its way.

export function stored(key) {
	try {
		return sessionStorage.getItem(key);
	} catch {
		return null; // The browser has disabled storage for this site.
	}
}

export const token = () => stored(KEY);

const renewal = () => JSON.parse(stored(RENEWAL_KEY));

/** Whether the token is from a login with an issuer. */
export const isFromIssuer = () => renewal() !== null;

let renewing = null;

/** The header with the token, if there is one. Only an expired token waits for its renewal. */
export async function authorization() {
	const due = renewal();
	if (due?.refresh_token && Date.now() >= due.renewAt) {
		renewing ??= renew(due).finally(() => {
			renewing = null;
		});
		if (Date.now() >= due.expiresAt - LAST_MS) await renewing;
	}
	return token() ? { Authorization: `Bearer ${token()}` } : {};
}

async function renew(due) {
	try {
		const body = { refresh_token: due.refresh_token };
		const answer = await askToLogIn(`login/${due.issuer}/renew`, body);
		if (isFromIssuer()) keep(due.issuer, answer, due.refresh_token);
	} catch (error) {
		const isFinal = [401, 403, 404].includes(error.status);
		const later = isFinal ? { refresh_token: null } : { renewAt: Date.now() + AGAIN_MS };
		if (isFromIssuer()) sessionStorage.setItem(RENEWAL_KEY, JSON.stringify({ ...due, ...later }));
	}
}

/** Send a request that needs no token. An error has the response's `status`, if there is one. */
export async function askToLogIn(path, body) {
	const response = await fetch(path, {
		method: body ? "POST" : "GET",
		headers: { Accept: "application/json", ...(body && { "Content-Type": "application/json" }) },
		body: JSON.stringify(body),
		signal: AbortSignal.timeout(PATIENCE_MS),
	});
	const content = await response.json();
	if (!response.ok) throw Object.assign(new Error(content.detail), { status: response.status });
	return content;
}

/** Use the token of a login or a renewal from now on. */
export function keep(issuer, answer, earlier = null) {
	const [now, life] = [Date.now(), answer.expires_in * 1000];
	const refresh_token = answer.refresh_token ?? earlier;
	const due = { issuer, refresh_token, renewAt: now + life * RENEWAL_SHARE, expiresAt: now + life };
	sessionStorage.setItem(KEY, answer.token);
	sessionStorage.setItem(RENEWAL_KEY, JSON.stringify(due));
}

/** Use another token, or none, from now on. */
export function use(given) {
	sessionStorage.removeItem(RENEWAL_KEY);
	if (given) sessionStorage.setItem(KEY, given);
	else sessionStorage.removeItem(KEY);
	location.reload();
}
