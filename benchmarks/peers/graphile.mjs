// graphile-worker: a pool that fetches and completes jobs in batches, as its page on performance recommends.
// In the environment, BENCH_WORKER has options that replace those below, as JSON.
import { load, obey, post } from "./verbs.mjs";

const { Logger, makeWorkerUtils, run } = load("graphile-worker");
const logger = new Logger(() => () => {});

await obey({
  async prepare(dsn) {
    const utils = await makeWorkerUtils({ connectionString: dsn, logger });
    await utils.migrate();
    await utils.release();
  },

  async producer(dsn) {
    const utils = await makeWorkerUtils({ connectionString: dsn, logger });
    const spec = ([payload, key]) => ({ identifier: "deliver", payload: { payload }, queueName: key ?? undefined });
    const addOne = ({ identifier, payload, queueName }) => utils.addJob(identifier, payload, { queueName });
    // It orders a named queue by this time, which would be the same for all jobs of a transaction.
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
      // It would wait for the next poll after each job of a named queue.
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
