// Syncs the database schema with the Sequelize models in page.mjs. Usage: node sync.mjs alter|force
import { Sequelize } from "sequelize";
import { defineModels } from "./page.mjs";

const { PGDATABASE, PGUSER, PGHOST: host, PGPORT: port } = process.env;
const sequelize = new Sequelize(PGDATABASE, PGUSER, "", { dialect: "postgres", host, port, logging: false });
defineModels(sequelize);
await sequelize.sync({ [process.argv[2]]: true });
await sequelize.close();
