import { drizzle } from "drizzle-orm/node-postgres";
import { payWithDrizzle } from "./orders.js";

const db = drizzle(process.env.DATABASE_URL);
await payWithDrizzle(db, 42, "19.99").finally(() => db.$client.end());
