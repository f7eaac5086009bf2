export default { dialect: "postgresql", schema: "orders.js", dbCredentials: { url: process.env.DATABASE_URL } };
