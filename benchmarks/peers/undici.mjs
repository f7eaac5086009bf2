// A bare loop with undici, without a database. It speaks as benchmarks/bare.py does: URL JOBS SLOTS BYTES.
import { randomUUID } from "node:crypto";
import { createInterface } from "node:readline";

import { post } from "./verbs.mjs";

const [url, ...numbers] = process.argv.slice(2);
const [jobs, slots, bytes] = numbers.map(Number);
const body = "x".repeat(bytes);

async function postAll(left) {
  const work = async () => {
    while (left-- > 0) await post(url, randomUUID(), body);
  };
  await Promise.all(Array.from({ length: slots }, work));
}

// Node.js compiles what it runs often, so it gets a whole run to warm up.
await postAll(jobs);
console.log("ready");
for await (const _ of createInterface({ input: process.stdin })) {
  await postAll(jobs);
  console.log("done");
}
process.exit();
