// Stands in for `prisma migrate deploy`, whose engine is not distributed through npm.
import { globSync, readFileSync } from "node:fs";
import { connect } from "./prisma.js";

const prisma = connect();
for (const file of globSync("prisma/migrations/*/migration.sql")) {
  await prisma.$executeRawUnsafe(readFileSync(file, "utf8"));
}
await prisma.$disconnect();
