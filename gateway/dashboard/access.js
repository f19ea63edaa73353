// The current user's token.
//
// The token is in `sessionStorage`, and each request sends it in a header. A cookie would be less
// safe, because pages of other sites or ports could make the browser send it. The browser deletes
// the token when the tab is closed.

import { inTurn } from "./shared_renewal.js";

const KEY = "token";
const RENEWAL_KEY = "renewal"; // Only after a login with an issuer.
const RENEWAL_SHARE = 0.75; // A token is renewed after this part of its life.
const RETRY_MS = 5_000; // After a renewal has failed.
const TIMEOUT_MS = 10_000;
const EXPIRY_MARGIN_MS = 2_000; // A token may expire while a request is in flight.

export function stored(key) {
	try {
		return sessionStorage.getItem(key);
	} catch {
		return null; // The browser has disabled storage for this site.
	}
}

export const token = () => stored(KEY);

/**
 * The stored login without its token, or null. It is `{ issuer, refresh_token, renewAt, expiresAt,
 * failure, number, secret }`. `number` grows with each new token, so tabs can tell the newest.
 * `secret` is the login's first refresh token, by which its tabs find each other.
 */
const renewal = () => JSON.parse(stored(RENEWAL_KEY));

/** Whether the token is from a login with an issuer. */
export const isFromIssuer = () => renewal() !== null;

/** Why the login was not renewed, if that is known. */
export const renewalFailure = () => renewal()?.failure;

const isDue = (login) => login?.refresh_token && Date.now() >= login.renewAt;

let renewing = null;

/** The header with the token, if there is one. Only an expired token waits for its renewal. */
export async function authorization() {
	const login = renewal();
	if (isDue(login)) {
		renewing ??= renew(login).finally(() => {
			renewing = null;
		});
		if (Date.now() >= login.expiresAt - EXPIRY_MARGIN_MS) await renewing;
	}
	return token() ? { Authorization: `Bearer ${token()}` } : {};
}

/** Store a new token. Another tab may have renewed the login already; then its token is used. */
async function renew(login) {
	const secret = login.secret ?? login.refresh_token;
	const current = { number: 0, ...login, token: token(), secret };
	const next = await inTurn(secret, (shared) => {
		const newest = shared?.number >= current.number ? shared : current;
		return isDue(newest) ? renewed(newest) : newest;
	});
	if (isFromIssuer()) store(next); // The user may have logged out meanwhile.
}

/** The login after an attempt to renew it. Without a `refresh_token`, there is no further one. */
async function renewed(login) {
	try {
		const body = { refresh_token: login.refresh_token };
		const response = await askToLogIn(`login/${login.issuer}/renew`, body);
		// The new token must be for the same person (OpenID Connect Core 1.0, §12.2).
		if (subjectOf(response.token) === subjectOf(login.token)) return continued(login, response);
		const failure = "the provider has sent the token of another person";
		return { ...login, refresh_token: null, failure };
	} catch (error) {
		const isFinal = [401, 403, 404].includes(error.status);
		const later = isFinal ? { refresh_token: null } : { renewAt: Date.now() + RETRY_MS };
		return { ...login, ...later, failure: error.message };
	}
}

/** The claim `sub` of a JWT, whose second part is JSON in base64url. */
const subjectOf = (signed) =>
	JSON.parse(atob(signed.split(".")[1].replaceAll("-", "+").replaceAll("_", "/"))).sub;

/** Send a request that needs no token. An error has the response's `status`, if there is one. */
export async function askToLogIn(path, body) {
	const response = await fetch(path, {
		method: body ? "POST" : "GET",
		headers: { Accept: "application/json", ...(body && { "Content-Type": "application/json" }) },
		body: JSON.stringify(body),
		signal: AbortSignal.timeout(TIMEOUT_MS),
	});
	const other = { detail: `a reverse proxy answered with HTTP ${response.status}` };
	const content = await (response.ok ? response.json() : response.json().catch(() => other));
	if (!response.ok)
		throw Object.assign(new Error(content.detail), {
			status: response.status,
			claims: content.claims,
		});
	return content;
}

/** Use the token of a login from now on. */
export const keep = (issuer, response) => store(continued({ issuer, number: 0 }, response));

/** The `login` with the new token in `response`. */
function continued(login, response) {
	const [now, life] = [Date.now(), response.expires_in * 1000];
	const refresh_token = response.refresh_token ?? login.refresh_token;
	const failure = refresh_token ? null : "the provider has sent no refresh token";
	const times = { renewAt: now + life * RENEWAL_SHARE, expiresAt: now + life };
	return {
		...login,
		...times,
		number: login.number + 1,
		token: response.token,
		refresh_token,
		failure,
	};
}

function store({ token: signed, ...login }) {
	sessionStorage.setItem(KEY, signed);
	sessionStorage.setItem(RENEWAL_KEY, JSON.stringify(login));
}

/** Use another token, or none, from now on. */
export function use(newToken) {
	sessionStorage.removeItem(RENEWAL_KEY);
	if (newToken) sessionStorage.setItem(KEY, newToken);
	else sessionStorage.removeItem(KEY);
	location.reload();
}
