// Runs the producer scenario with the documentation examples in page.mjs.
// Usage: node main.mjs pg|knex|drizzle|sequelize
import { AsyncLocalStorage } from "node:async_hooks";
import { context, propagation, ROOT_CONTEXT, trace } from "@opentelemetry/api";
import { W3CTraceContextPropagator } from "@opentelemetry/core";
import { drizzle } from "drizzle-orm/node-postgres";
import Knex from "knex";
import pg from "pg";
import { Sequelize } from "sequelize";
import * as page from "./page.mjs";

const active = new AsyncLocalStorage();
context.setGlobalContextManager({
  active: () => active.getStore() ?? ROOT_CONTEXT,
  with: (value, work, that, ...given) => active.run(value, () => work.call(that, ...given)),
  bind: (value, work) => (...given) => active.run(value, () => work(...given)),
});
propagation.setGlobalPropagator(new W3CTraceContextPropagator());

const [, traceId, spanId] = process.env.TRACEPARENT.split("-");
const span = trace.wrapSpanContext({ traceId, spanId, traceFlags: 1 });
const inSpan = (work) => context.with(trace.setSpan(ROOT_CONTEXT, span), work);
const created = [1001, 1002, 1003];

async function refused(work) {
  try {
    await work();
  } catch (error) {
    if ((error.cause ?? error).message.includes("refused at COMMIT")) return;
    throw error;
  }
  throw new Error("order 13 was paid");
}

if (page.currentTraceparent() !== undefined) throw new Error("a trace without a span");
if (process.argv[2] === "pg") {
  const pool = new pg.Pool({ max: 1 });
  await inSpan(() => page.pay(pool, 42, "19.99", page.currentTraceparent()));
  await refused(() => page.pay(pool, 13, "19.99"));
  await pool.end();
} else if (process.argv[2] === "drizzle") {
  const db = drizzle(new pg.Pool({ max: 1 }));
  await inSpan(() => page.payWithDrizzle(db, 42, "19.99", page.currentTraceparent()));
  await refused(() => page.payWithDrizzle(db, 13, "19.99"));
  await db.$client.end();
} else if (process.argv[2] === "sequelize") {
  const { PGDATABASE, PGUSER, PGHOST: host, PGPORT: port } = process.env;
  const sequelize = new Sequelize(PGDATABASE, PGUSER, "", { dialect: "postgres", host, port, logging: false });
  console.warn = () => {}; // Sequelize warns about the COMMIT that this scenario deliberately fails.
  page.defineModels(sequelize);
  await inSpan(() => page.payWithSequelize(sequelize, 42, "19.99", page.currentTraceparent()));
  await refused(() => page.payWithSequelize(sequelize, 13, "19.99"));
  await sequelize.close();
} else {
  const knex = Knex({ client: "pg", connection: {} });
  await inSpan(() => page.payWithKnex(knex, 42, "19.99", page.currentTraceparent()));
  await refused(() => page.payWithKnex(knex, 13, "19.99"));
  await knex.destroy();
}

// Only pg has a bulk example.
const bulkPool = new pg.Pool({ max: 1 });
await page.create(bulkPool, created);
await bulkPool.end();
