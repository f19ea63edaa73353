import { Client, NoResult, RequestRefused } from "quorate";
import { tasks } from "./tasks.ts";

const client = new Client({ tasks });

/** POST /stories */
export async function start(request: Request): Promise<Response> {
	const { topic } = await request.json();
	const handle = await client.submit("story.write", { topic }, { signal: request.signal });
	return Response.json({ id: handle.id }, { status: 202 });
}

/** GET /stories/:id/words */
export function words(request: Request, id: string): Response {
	const handle = client.handle("story.write", id);
	let keepAlive: ReturnType<typeof setInterval>;
	const body = new ReadableStream({
		cancel: () => clearInterval(keepAlive),
		async start(stream) {
			const send = (event: string, data: unknown) =>
				stream.enqueue(`event: ${event}\ndata: ${JSON.stringify(data)}\n\n`);
			const restart = () => send("restart", null);
			restart(); // A browser that reconnects gets all words again.
			// Bun and many proxies close a connection that is quiet.
			keepAlive = setInterval(() => stream.enqueue(":\n\n"), 5_000);
			try {
				for await (const word of handle.output({ signal: request.signal, onRestart: restart })) {
					send("word", word);
				}
				send("end", await handle.result());
			} catch (error) {
				// After other errors, such as an outage, the browser should reconnect.
				if (!(error instanceof NoResult || error instanceof RequestRefused)) throw error;
				send("failed", error.name);
			} finally {
				clearInterval(keepAlive);
			}
			stream.close();
		},
	});
	const headers = { "Content-Type": "text/event-stream" };
	return new Response(body.pipeThrough(new TextEncoderStream()), { headers });
}

/** POST /stories/:id/approval */
export async function approve(id: string): Promise<Response> {
	await client.handle("story.write", id).signal("approved", true);
	return new Response(null, { status: 204 });
}
