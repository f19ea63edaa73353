// Opens pages and presses buttons for `test_grants_in_pages.py`. It runs in the page, because a
// round trip to the test for each element would take many minutes.

{
	let asking = 0; // The requests without an answer. A stream counts until it begins.
	const counted = (promise) => {
		asking++;
		return promise.finally(() => asking--);
	};
	const [send, parse, blob] = [fetch, Response.prototype.json, Response.prototype.blob];
	const { text } = Blob.prototype;
	const counting = (method) =>
		function (...given) {
			return counted(method.apply(this, given));
		};
	window.fetch = counting(send);
	Object.assign(Response.prototype, { json: counting(parse), blob: counting(blob) });
	Response.prototype.text = counting(Response.prototype.text);
	Blob.prototype.text = counting(text);

	const all = (selector) => [...document.querySelectorAll(selector)];
	const buttons = () => all("#main button:enabled:not([aria-expanded])");
	const labelOf = (each) => each.ariaLabel ?? each.name + each.textContent;

	const failure = new Promise((_, reject) => {
		addEventListener("unhandledrejection", ({ reason }) => reject(reason));
	});
	const settled = async (isBusy = () => all("#main[aria-busy=true]").length) => {
		do await Promise.race([failure, new Promise((resolve) => setTimeout(resolve, 10))]);
		while (asking || isBusy());
	};

	const clickAll = (selector) => {
		for (const each of all(selector)) each.click();
	};

	window.person = {
		async open(address) {
			clickAll("#notices [aria-label=Close]");
			for (const to of ["#/nowhere", address]) {
				history.replaceState(null, "", to);
				dispatchEvent(new Event("hashchange"));
			}
			await settled();
			// Further buttons appear for selected rows, and in opened ones.
			if (address === "#/tasks") clickAll("thead [type=checkbox]");
			clickAll("#main button[aria-expanded=false]:not(table.tasks *)");
			clickAll("details.further:not([open]) > summary");
			await settled();
			return {
				text: all("#main")[0].innerText,
				link: all('a[href^="#/"]').map((each) => each.hash),
				button: buttons().map(labelOf),
				field: all("#main input").map(labelOf),
				menu: all("#top nav a").map(labelOf),
			};
		},

		async press(at) {
			buttons()[at].click();
			await settled();
			let question = "";
			for (let [box] = all("dialog"); box; [box] = all("dialog")) {
				question = box.querySelector("h2").textContent;
				// The example is the address of another host, to which no test may connect.
				if (box.querySelector("[name=raft]")) throw new Error(`${question} needs a real node`);
				// With the example's pace, an operation would take minutes.
				for (const field of all("dialog input:not([name=over]), dialog textarea[required]"))
					field.value ||= field.placeholder;
				box.querySelector("[type=radio]")?.click();
				if (!box.querySelector("form").checkValidity()) throw new Error(`${question} needs more`);
				box.querySelector("form button:last-child").click();
				await settled(() => box.isConnected);
			}
			return question;
		},
	};
}
