// Calls the routes as a browser would: starts a story, approves it, and prints its stream.

import { approve, start, words } from "./routes.ts";

const url = "http://localhost/stories";
const body = JSON.stringify({ topic: "a queue" });
const { id } = await (await start(new Request(url, { method: "POST", body }))).json();
await approve(id);
console.log(await words(new Request(`${url}/${id}/words`), id).text());
