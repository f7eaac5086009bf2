// Benchmark adapter for pg-boss: one queue with LISTEN/NOTIFY and batched fetches.
// BENCH_LANES enables per-key ordering.
import { load, post, runCommand } from "./commands.mjs";

const { PgBoss } = load("pg-boss");
const QUEUE = "bench";
const ORDERED = Boolean(process.env.BENCH_LANES);

async function started(options) {
  const boss = new PgBoss(options);
  boss.on("error", console.error);
  await boss.start();
  return boss;
}

await runCommand({
  async prepare(dsn) {
    const boss = await started({ connectionString: dsn });
    await boss.createQueue(QUEUE, { policy: ORDERED ? "key_strict_fifo" : "standard", notify: true });
    await boss.stop();
  },

  async producer(dsn) {
    const boss = await started({ connectionString: dsn, supervise: false, schedule: false });
    const insert = ([payload, key]) => ({ data: { payload }, singletonKey: key ?? undefined });
    const send = ({ data, ...options }) => boss.send(QUEUE, data, options);
    const put = (jobs) => (jobs.length === 1 ? send(insert(jobs[0])) : boss.insert(QUEUE, jobs.map(insert)));
    return [put, () => boss.stop()];
  },

  async run(dsn, url, slots) {
    const boss = await started({ connectionString: dsn, useListenNotify: true });
    const deliver = (jobs) => Promise.all(jobs.map((job) => post(url, `pgboss-${job.id}`, job.data.payload)));
    // pg-boss sends no notification when a key's next job becomes available, so only polling finds that job.
    const polling = ORDERED ? { pollingIntervalSeconds: 0.5, notifyPollingIntervalSeconds: 0.5 } : {};
    await boss.work(QUEUE, { localConcurrency: 4, batchSize: slots / 4, burstWhenBatchFull: true, ...polling }, deliver);
    return () => boss.stop();
  },

  async retain(dsn) {
    const boss = await started({ connectionString: dsn, supervise: false, schedule: false });
    await boss.deleteStoredJobs(QUEUE);
    await boss.stop();
  },
});
