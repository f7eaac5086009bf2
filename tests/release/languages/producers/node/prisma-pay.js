// Pays an order with the Prisma example. The arguments are the order's id, and optionally a traceparent and a deadline.
import { payWithPrisma } from "./orders.js";
import { prisma } from "./prisma.js";

const [id, traceparent, deadline] = process.argv.slice(2);
await payWithPrisma(prisma, Number(id), "19.99", traceparent, deadline && new Date(deadline));
await prisma.close();
