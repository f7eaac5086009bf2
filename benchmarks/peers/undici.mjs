// Baseline HTTP loop with undici and no database. Arguments: URL JOBS SLOTS BYTES
// It prints `ready` after a warm-up. For each line on stdin, it then sends JOBS requests and prints `done`.
import { randomUUID } from "node:crypto";
import { createInterface } from "node:readline";

import { post } from "./commands.mjs";

const [url, ...numbers] = process.argv.slice(2);
const [jobs, slots, bytes] = numbers.map(Number);
const body = "x".repeat(bytes);

async function postAll(left) {
  const work = async () => {
    while (left-- > 0) await post(url, randomUUID(), body);
  };
  await Promise.all(Array.from({ length: slots }, work));
}

// One full run warms up the JIT compiler before the measurement.
await postAll(jobs);
console.log("ready");
for await (const _ of createInterface({ input: process.stdin })) {
  await postAll(jobs);
  console.log("done");
}
process.exit();
