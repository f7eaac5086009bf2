// Benchmark adapter for graphile-worker. It fetches and completes jobs in batches, as its performance guide recommends.
// The environment variable BENCH_WORKER can contain JSON that overrides the worker options below.
import { load, post, runCommand } from "./commands.mjs";

const { Logger, makeWorkerUtils, run } = load("graphile-worker");
const logger = new Logger(() => () => {});

await runCommand({
  async prepare(dsn) {
    const utils = await makeWorkerUtils({ connectionString: dsn, logger });
    await utils.migrate();
    await utils.release();
  },

  async producer(dsn) {
    const utils = await makeWorkerUtils({ connectionString: dsn, logger });
    const spec = ([payload, key]) => ({ identifier: "deliver", payload: { payload }, queueName: key ?? undefined });
    const addOne = ({ identifier, payload, queueName }) => utils.addJob(identifier, payload, { queueName });
    // graphile-worker orders a named queue by `runAt`, which would otherwise be equal for all jobs in a transaction.
    let past = Date.now() - 3_600_000;
    const inOrder = (job) => (job.queueName ? { ...job, runAt: new Date(past++) } : job);
    const put = (jobs) => (jobs.length === 1 ? addOne(spec(jobs[0])) : utils.addJobs(jobs.map(spec).map(inOrder)));
    return [put, () => utils.release()];
  },

  async run(dsn, url, slots) {
    const worker = {
      connectionString: dsn,
      concurrentJobs: slots,
      maxPoolSize: 10,
      // With a local queue, the worker would wait for the next poll after each job in a named queue.
      localQueue: { size: process.env.BENCH_LANES ? -1 : slots + 1 },
      completeJobBatchDelay: 0,
      failJobBatchDelay: 0,
      logger,
      ...JSON.parse(process.env.BENCH_WORKER ?? "{}"),
    };
    const deliver = ({ payload }, { job }) => post(url, `graphile-${job.id}`, payload);
    const runner = await run({ preset: { worker }, noHandleSignals: true, taskList: { deliver } });
    return () => runner.stop();
  },
});
