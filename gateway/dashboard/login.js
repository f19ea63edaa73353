// The page that asks the user to log in. It replaces a page that the node refuses to send.

import { askToLogIn, isFromIssuer, renewalFailure, token, use } from "./access.js";
import { notify, open } from "./ask.js";
import { begin } from "./code_flow.js";
import { h } from "./dom.js";
import { button, command, empty, p } from "./parts.js";

/** The names of the issuers with which people can log in. None if that cannot be read. */
export const readIssuers = () =>
	askToLogIn("login").then(
		({ issuers }) => issuers,
		() => [],
	);

export function notifyLoginFailure({ message, claims }) {
	if (claims) showClaims("The login has failed", `The node says: ${message}.`, claims);
	else notify(`The login has failed: ${message}.`, { isError: true });
}

/** The user's name. For a signed token, it is a button that shows the claims. */
export function person({ name, signed }) {
	if (!signed) return h("span.person", { title: name }, name);
	const rules = `Your token matches these rules of the issuer ${signed.issuer}: ${signed.rules.join(", ")}.`;
	const show = () => showClaims(name, rules, signed.claims);
	return button(name, show, { class: "person plain", title: "Show the claims of your token" });
}

function showClaims(title, text, claims) {
	const lines = Object.entries(claims).map(([name, value]) => `${name} = ${value}`);
	const box = open("claims", [
		h("h2", title),
		p(text),
		h("pre", { tabindex: "0", "aria-label": "The claims of your token" }, lines.join("\n")),
		button("Close", () => box.close(), { autofocus: true }),
	]);
}

const issuerButton = (name) =>
	p(button(`Log in with ${name}`, () => begin(name).catch(notifyLoginFailure), { class: "main" }));

export const login = (issuers, problem) =>
	empty(
		"Log in",
		isFromIssuer()
			? p("Your login has ended. Log in again to continue with this page.")
			: token() && p("This token is not valid: it is mistyped, has expired, or was revoked."),
		token()?.includes(".") && p(`The node says: ${problem.message}.`),
		renewalFailure() && p(`It was not renewed: ${renewalFailure()}.`),
		...issuers.map(issuerButton),
		h(
			"form.login",
			{
				onsubmit(event) {
					event.preventDefault();
					use(new FormData(event.target).get("token").trim());
				},
			},
			h(
				"label",
				"Token ",
				h("input", {
					name: "token",
					type: "password",
					required: true,
					autofocus: !issuers.length,
					autocomplete: "current-password",
				}),
			),
			" ",
			issuers.length ? h("button", "Use this token") : h("button.main", "Log in"),
		),
		p("It is kept until you close this tab. Whoever runs the cluster can create one for you:"),
		command("quorate token new YOUR-NAME --role operate"),
	);
