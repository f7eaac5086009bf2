// The commands of verbs.py for JavaScript job queues: prepare DSN | put DSN | run DSN URL SLOTS | retain DSN.
import { createRequire } from "node:module";
import { createInterface } from "node:readline";

/** Loads a package that is installed next to the Node.js executable. */
export const load = createRequire(process.execPath);
const { request } = load("undici");

/** Delivers one job. Throws unless the response status is 2xx. */
export async function post(url, key, body) {
  const headers = { "Content-Type": "application/json", "Idempotency-Key": key };
  const answer = await request(url, { method: "POST", headers, body, headersTimeout: 15_000, bodyTimeout: 15_000 });
  await answer.body.dump();
  if (answer.statusCode >= 300) throw new Error(`HTTP status ${answer.statusCode}`);
}

/**
 * Runs the command given on the command line. `prepare(dsn)` creates the schema. `producer(dsn)` returns
 * `[put, close]`. `run(dsn, url, slots)` starts delivering and returns a stop function, which is called on SIGTERM.
 * `retain(dsn)` deletes the finished jobs.
 */
export async function obey({ prepare, producer, run, retain }) {
  const [verb, dsn, url, slots] = process.argv.slice(2);
  if (verb === "prepare") {
    await prepare(dsn);
  } else if (verb === "put") {
    const [put, close] = await producer(dsn);
    for await (const line of createInterface({ input: process.stdin })) {
      await put(JSON.parse(line));
      console.log(Number(process.hrtime.bigint()) / 1e9);
    }
    await close();
  } else if (verb === "retain") {
    await retain(dsn);
  } else {
    const stop = await run(dsn, url, Number(slots));
    process.once("SIGTERM", stop);
  }
}
