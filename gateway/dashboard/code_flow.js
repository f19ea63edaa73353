// OpenID Connect's code flow with PKCE: go to the provider, and come back with a code.
//
// The node redeems the code and checks the token, so this page sends requests only to the node.

import { askToLogIn, keep, stored } from "./access.js";

const KEY = "login"; // What the page must remember while the browser is at the provider.
const USUAL_HEADER_BYTES = 8_000;

/** Whether the provider has just sent the browser back to this page. */
export const isReturning = () => /[?&](code|error)=/.test(location.search);

/** Go to the login page of the issuer `name`. */
export async function begin(name) {
	if (!isSecureContext) throw new Error("this page must be served with HTTPS");
	const { url, authorization_url, sends_iss } = await askToLogIn(`login/${name}`);
	const [code_verifier, state] = [randomText(), randomText()];
	const sent = { redirect_uri: location.origin + location.pathname, nonce: randomText() };
	const digest = await crypto.subtle.digest("SHA-256", new TextEncoder().encode(code_verifier));
	const login = {
		name,
		url,
		sends_iss,
		state,
		page: location.hash,
		body: { ...sent, code_verifier },
	};
	sessionStorage.setItem(KEY, JSON.stringify(login));
	const query = { ...sent, state, code_challenge: base64(digest), code_challenge_method: "S256" };
	location.assign(`${authorization_url}&${new URLSearchParams(query)}`);
}

/** Exchange the code for a token, and restore the address of the page that the user was on. */
export async function finish() {
	const response = Object.fromEntries(new URLSearchParams(location.search));
	const login = JSON.parse(stored(KEY));
	history.replaceState(null, "", location.pathname + (login?.page ?? ""));
	if (!login || response.state !== login.state)
		throw new Error("the answer has a wrong state, so it belongs to another login");
	sessionStorage.removeItem(KEY);
	if ((response.iss ?? login.url) !== login.url)
		throw new Error(`the answer is from another issuer: ${response.iss}, not ${login.url}`);
	if (response.error)
		throw new Error(`the provider says: ${response.error_description ?? response.error}`);
	if (login.sends_iss && !response.iss)
		throw new Error("the answer has no iss, although the provider promises one");
	const loggedIn = await askToLogIn(`login/${login.name}`, { ...login.body, code: response.code });
	await checkHeaderSize(loggedIn.token);
	keep(login.name, loggedIn);
}

/** A reverse proxy may refuse a long header. With HTTP/2, nginx then closes the connection. */
async function checkHeaderSize(token) {
	if (token.length <= USUAL_HEADER_BYTES) return;
	const headers = { Authorization: `Bearer ${token}` };
	const response = await fetch("access", { headers }).catch(() => null);
	if (!response || [400, 431, 494].includes(response.status))
		throw new Error(
			`your token of ${token.length} bytes does not reach the node: let the reverse proxy take longer headers (in nginx: large_client_header_buffers 4 32k)`,
		);
}

const randomText = () => base64(crypto.getRandomValues(new Uint8Array(32)));

const base64 = (bytes) =>
	btoa(String.fromCharCode(...new Uint8Array(bytes)))
		.replaceAll("+", "-")
		.replaceAll("/", "_")
		.replaceAll("=", "");
