-- Upserts the rows for the current minute and hour of each destination in `rows`. Attempt and discard counts are
-- summed. For `backlog` and `dead`, the maximum is kept, and `capped` records whether that maximum is only a lower
-- bound.
--
-- locks   the rows. Other replicas update them too, and wait until this transaction ends.
-- index   traffic_pkey. The update changes no index (HOT).
-- order   index order, so that two replicas cannot deadlock.
INSERT INTO outbox.traffic AS t (step, at, destination, delivered, failed, backlog, dead, durations, expired,
                                 superseded, filtered, capped)
SELECT s.step, date_trunc(s.step, now(), 'UTC') AS at, n.destination, coalesce(n.delivered, 0), coalesce(n.failed, 0),
       coalesce(n.backlog, 0), coalesce(n.dead, 0), coalesce(n.durations, '{}'), coalesce(n.expired, 0),
       coalesce(n.superseded, 0), coalesce(n.filtered, 0), coalesce(n.capped, 0) > 0
  FROM jsonb_to_recordset(%(rows)s)
       AS n (destination text, delivered integer, failed integer, backlog integer, dead integer, durations integer[],
             expired integer, superseded integer, filtered integer, capped integer)
 CROSS JOIN unnest('{minute,hour}'::text[]) AS s (step)
 ORDER BY s.step, n.destination
    ON CONFLICT (step, at, destination) DO UPDATE
       SET delivered = t.delivered + excluded.delivered,
           failed = t.failed + excluded.failed,
           expired = t.expired + excluded.expired,
           superseded = t.superseded + excluded.superseded,
           filtered = t.filtered + excluded.filtered,
           backlog = greatest(t.backlog, excluded.backlog),
           dead = greatest(t.dead, excluded.dead),
           capped = CASE WHEN excluded.backlog >= t.backlog AND excluded.dead >= t.dead THEN excluded.capped
                         WHEN excluded.backlog <= t.backlog AND excluded.dead <= t.dead THEN t.capped
                         ELSE t.capped OR excluded.capped END,
           durations = ARRAY(SELECT coalesce(b.old, 0) + coalesce(b.new, 0)
                               FROM unnest(t.durations, excluded.durations) WITH ORDINALITY AS b (old, new, place)
                              ORDER BY b.place)
