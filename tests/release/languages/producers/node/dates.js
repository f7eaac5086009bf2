// Passes a Date as expires_at with each library. A job's topic names the library.
import assert from "node:assert";
import { drizzle } from "drizzle-orm/node-postgres";
import { pgSchema, text, timestamp } from "drizzle-orm/pg-core";
import { DataTypes } from "sequelize";
import { knex, kysely, pool, prisma, sequelize, sql, typeorm } from "./clients.js";

const payload = "{}";
const expires_at = new Date(process.argv[2]);
const INSERT = "INSERT INTO outbox.job (topic, payload, expires_at) VALUES ($1, '{}', $2)";
const jobs = pgSchema("outbox").table("job", {
  topic: text(),
  payload: text(),
  expires_at: timestamp({ withTimezone: true }),
});
const Job = sequelize.define(
  "Job",
  { topic: DataTypes.TEXT, payload: DataTypes.TEXT, expires_at: DataTypes.DATE },
  { schema: "outbox", tableName: "job", timestamps: false },
);

await pool.query(INSERT, ["pg", expires_at]);
await knex("outbox.job").insert({ topic: "Knex", payload, expires_at });
await kysely.insertInto("outbox.job").values({ topic: "Kysely", payload, expires_at }).execute();
await typeorm.manager.query(INSERT, ["TypeORM", expires_at]);
assert.throws(() => prisma.raw.sql`SELECT ${expires_at}`.affectedCount().build(), /unsupported JS value type/);
await sql`INSERT INTO outbox.job (topic, payload, expires_at) VALUES ('postgres.js', '{}', ${expires_at})`;
await drizzle(pool).insert(jobs).values({ topic: "Drizzle", payload, expires_at });
await Job.create({ topic: "Sequelize", payload, expires_at }, { returning: ["id"] });
process.exit(); // closes all connections
