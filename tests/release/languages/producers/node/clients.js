// A client of each library, connected to DATABASE_URL.
import Knex from "knex";
import { Kysely, PostgresDialect } from "kysely";
import pg from "pg";
import postgres from "postgres";
import { Sequelize } from "sequelize";
import dataSource from "./data-source.js";

export { prisma } from "./prisma.js";

const url = process.env.DATABASE_URL.split("?")[0];
export const pool = new pg.Pool({ connectionString: url });
export const knex = Knex({ client: "pg", connection: url });
export const kysely = new Kysely({ dialect: new PostgresDialect({ pool }) });
export const sql = postgres(url);
export const sequelize = new Sequelize(url, { logging: false });
export const typeorm = await dataSource.initialize();
