// `tsc --strict` must reject each marked line, and accept the others. Nothing runs this file.

import { Client } from "quorate";
import { Worker } from "quorate/worker";
import { tasks } from "./tasks.js";

const client = new Client({ tasks });
const handle = await client.submit("add", { a: 1 }, { priority: "high" });
export const sum: number = await handle.result();
await client.submit("nothing");

// @ts-expect-error: A misspelt task.
await client.submit("ad", { a: 1 });
// @ts-expect-error: A missing field.
await client.submit("add", { b: 1 });
// @ts-expect-error: No data.
await client.submit("add");
// @ts-expect-error: An unknown field.
await client.submit("add", { a: 1, c: 1 });
// @ts-expect-error: Data for a task that takes none.
await client.submit("nothing", { a: 1 });
// @ts-expect-error: A field of the wrong type.
await client.submit("add", { a: "1" });
// @ts-expect-error: A missing field of a record.
await client.submit("verify", { customers: [{ country: "DE" }], pin: new Uint8Array() });
// @ts-expect-error: A misspelt option.
await client.submit("add", { a: 1 }, { prio: 1 });
// @ts-expect-error: A wrong result type.
export const text: string = await handle.result();

const asking = client.handle("ask", handle.id);
await asking.signal("answer", 1);
// @ts-expect-error: A misspelt signal.
await asking.signal("anwser", 1);
// @ts-expect-error: A signal with wrong data.
await asking.signal("answer", "1");
// @ts-expect-error: A task without signals.
await handle.signal("answer", 1);

const [first, second] = await client.submitMany([
	{ type: "add", data: { a: 1 } },
	{ type: "zeros", data: { count: 1 }, delay: 5 },
]);
export const both: [number, Uint8Array] = [await first.result(), await second.result()];
const list = await client.submitMany([1, 2].map((a) => ({ type: "add", data: { a } })));
export const sums: number[] = await Promise.all(list.map((each) => each.result()));
// @ts-expect-error: The data of another type.
await client.submitMany([{ type: "add", data: { count: 1 } }]);

const value = await client.handle("same", handle.id).result();
export const exact: [bigint, string, string] = [value.wide, value.moment, value.price];
await client.submit("same", { value: { ...value, moment: new Date() } });
// @ts-expect-error: A Date is no day, because that depends on the time zone.
await client.submit("same", { value: { ...value, day: new Date() } });
// @ts-expect-error: A number is no decimal.
await client.submit("same", { value: { ...value, price: 9.9 } });
// @ts-expect-error: A key that the enumeration lacks.
await client.submit("plan", { plan: { by_colour: { blue: 1 } } });

await client.submit("feed", { pet: { kind: "cat" } });
// @ts-expect-error: The union needs its tag, although the class has a default for it.
await client.submit("feed", { pet: { livesLeft: 1 } });

// @ts-expect-error: A handler with a wrong result.
new Worker({ tasks, handlers: { add: ({ a }) => String(a) } });
// @ts-expect-error: A handler for a misspelt task.
new Worker({ tasks, handlers: { ad: () => 1 } });
// @ts-expect-error: A handler with wrong output.
new Worker({ tasks, handlers: { "node.count": (_, context) => context.emit("1") } });

// Without a generated file, any name and any value will do.
await new Client().submit("any", [1n]);
new Worker({ handlers: { any: (data, context) => context.emit(data) } });
