// Describe elements with `h`, and make the page equal to the description with `paint`.
// Elements that stay keep their focus, selection and scroll position. Text is never read as HTML.

const SVG = "http://www.w3.org/2000/svg";
// These characters change the text direction. In a user's text, they would affect nearby words too.
const BIDI_CONTROLS = /[\u202a-\u202e\u2066-\u2069]/g;

/**
 * An element's description. `name` is the tag, followed by any classes: `p.hint`. The attributes
 * can be omitted. Attributes whose value is null, undefined or false are not set. Two are only for
 * `paint`: `key` identifies an element among its siblings, and `opaque` leaves its children alone.
 */
export function h(name, ...content) {
	const [tag, ...classes] = name.split(".");
	const attributes = isAttributes(content[0]) ? content.shift() : {};
	return {
		tag,
		attributes: classes.length ? { class: classes.join(" "), ...attributes } : attributes,
		children: normalize(content),
	};
}

/** Format a value as indented JSON. Characters that change the text direction are escaped. */
export const json = (value) =>
	JSON.stringify(value, null, 2)?.replace(
		BIDI_CONTROLS,
		(turn) => `\\u${turn.charCodeAt(0).toString(16)}`,
	);

const isAttributes = (value) => value?.constructor === Object && !value.tag;

/** Update the DOM children of `parent` to match the element descriptions in `children`. */
export function paint(parent, ...children) {
	const keyed = new Map();
	for (const node of parent.childNodes) if (node.key !== undefined) keyed.set(node.key, node);
	let next = parent.firstChild; // The nodes before this one are already up to date.
	for (const child of normalize(children)) {
		const node = matching(child, next, keyed) ?? createNode(child, parent);
		if (node === next) next = next.nextSibling;
		else parent.insertBefore(node, next);
		if (typeof child === "string") {
			const text = parent.localName === "pre" ? child : child.replace(BIDI_CONTROLS, "\ufffd");
			if (node.data !== text) node.data = text;
		} else {
			change(node, child.attributes);
			if (!child.attributes.opaque) paint(node, ...child.children);
		}
	}
	while (next) {
		const gone = next;
		next = next.nextSibling;
		gone.remove();
	}
}

function normalize(children) {
	return children
		.flat(Infinity)
		.filter((child) => child !== null && child !== undefined && child !== false && child !== "")
		.map((child) => (typeof child === "object" ? child : String(child)));
}

function matching(child, next, keyed) {
	if (typeof child === "string") return next?.nodeType === Node.TEXT_NODE ? next : null;
	const { key } = child.attributes;
	const candidate = key === undefined ? next : keyed.get(key);
	return candidate?.localName === child.tag && candidate.key === key ? candidate : null;
}

function createNode(child, parent) {
	if (typeof child === "string") return document.createTextNode(child);
	const space = child.tag === "svg" ? SVG : parent.namespaceURI;
	const node = document.createElementNS(space, child.tag);
	node.key = child.attributes.key;
	node.appliedAttributes = {};
	return node;
}

function change(node, attributes) {
	const applied = node.appliedAttributes ?? {};
	for (const name of Object.keys(applied)) if (!(name in attributes)) set(node, name, null);
	for (const [name, value] of Object.entries(attributes)) {
		if (applied[name] !== value) set(node, name, value);
	}
	node.appliedAttributes = attributes;
}

function set(node, name, value) {
	if (name === "key" || name === "opaque") return;
	if (name.startsWith("on")) node[name] = value;
	else if (name === "style") styled(node, value ?? {});
	else if (name === "checked") node.checked = value;
	else if (name === "value") {
		if (node !== document.activeElement) node[name] = value ?? ""; // Keep what the user is typing.
	} else if (value === null || value === undefined || value === false) node.removeAttribute(name);
	else node.setAttribute(name, value === true ? "" : value);
}

function styled(node, properties) {
	// The content security policy forbids `style` attributes, but scripts may set style properties.
	for (const name of Object.keys(node.appliedAttributes.style ?? {}))
		if (!(name in properties)) node.style.removeProperty(name);
	for (const [name, value] of Object.entries(properties)) node.style.setProperty(name, value);
}
