// Apply the chosen theme. This script is not a module, so it runs before the page is painted.
{
	const chosen = new URLSearchParams(location.hash.split("?")[1]).get("theme");
	let theme = chosen;
	try {
		if (chosen) localStorage.setItem("theme", chosen);
		theme = localStorage.getItem("theme");
	} catch {
		/* This browser stores nothing. */
	}
	if (theme === "light" || theme === "dark") document.documentElement.dataset.theme = theme;
}
