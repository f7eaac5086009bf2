-- Records when the last request began that got each `kind` of success: `plain`, or `page` for a web page.
--
-- The rows are named `shop (plain)` and `shop (page)`, beside the heartbeat's row `shop`. No destination can have such
-- a name. finding_registry.sql and may_have_findings.sql read them.
--
-- locks   these rows. Other replicas update them too, and wait until this transaction ends.
-- index   last_delivery_pkey. The update changes no index (HOT).
-- order   name, so that two replicas cannot deadlock.
INSERT INTO outbox.last_delivery AS l (destination, sent_at, bad_jobs)
SELECT n.name || ' (' || n.kind || ')', to_timestamp(n.epoch_s), '{}'
  FROM jsonb_to_recordset(%(rows)s) AS n (name text, kind text, epoch_s float8)
 ORDER BY 1
    ON CONFLICT (destination) DO UPDATE
       -- A time in the future is from before the clock was set back.
       SET sent_at = CASE WHEN l.sent_at BETWEEN excluded.sent_at AND clock_timestamp() THEN l.sent_at
                          ELSE excluded.sent_at END
