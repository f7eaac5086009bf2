// Inserts an array with each library, with and without JSON.stringify. A job's topic names the library and the variant.
import { drizzle } from "drizzle-orm/node-postgres";
import { json, pgSchema, text } from "drizzle-orm/pg-core";
import { knex, kysely, pool, prisma, sequelize, sql, typeorm } from "./clients.js";
import { defineModels } from "./orders.js";

const jobs = pgSchema("outbox").table("job", { topic: text(), payload: json() });
const INSERT = "INSERT INTO outbox.job (topic, payload) VALUES ($1, $2)";
defineModels(sequelize);

const libraries = {
  pg: (topic, payload) => pool.query(INSERT, [topic, payload]),
  Knex: (topic, payload) => knex.withSchema("outbox").insert({ topic, payload }).into("job"),
  Kysely: (topic, payload) => kysely.insertInto("outbox.job").values({ topic, payload }).execute(),
  TypeORM: (topic, payload) => typeorm.manager.query(INSERT, [topic, payload]),
  Prisma: async (topic, payload) => {
    const insert = prisma.raw.sql`INSERT INTO outbox.job (topic, payload) VALUES (${topic}, ${payload}::json)`;
    await prisma.execute(insert.affectedCount().build());
  },
  "postgres.js": (topic, payload) => sql`INSERT INTO outbox.job (topic, payload) VALUES (${topic}, ${payload}::text::json)`,
  Drizzle: (topic, payload) => drizzle(pool).insert(jobs).values({ topic, payload }),
  Sequelize: (topic, payload) => sequelize.models.Job.create({ topic, payload }, { returning: ["id"] }),
};
const payload = [{ order_id: 42 }];
for (const [name, insert] of Object.entries(libraries)) {
  await insert(`${name}.Yes`, JSON.stringify(payload));
  await insert(`${name}.No`, payload).catch(() => {}); // The libraries that need JSON.stringify may fail here.
}
process.exit(); // closes all connections
