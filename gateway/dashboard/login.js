// The form that asks for a token. It is shown instead of a page that the node refuses to send.

import { token, use } from "./access.js";
import { h } from "./dom.js";
import { command, empty, p } from "./parts.js";

export const login = () =>
	empty(
		"Log in",
		token() && p("This token is not valid: it is mistyped, has expired, or was revoked."),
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
					autofocus: true,
					autocomplete: "current-password",
				}),
			),
			" ",
			h("button.main", "Log in"),
		),
		p("It is kept until you close this tab. Whoever runs the cluster can create one for you:"),
		command("quorate token new YOUR-NAME --role operate"),
	);
