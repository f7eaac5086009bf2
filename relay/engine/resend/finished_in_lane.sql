-- Up to `l.cap` jobs of the lane `l` (destination, entity_key) that were delivered before and have the status `done`,
-- and up to `l.cap` that died or were discarded during a resend. Their ids range from `l.first_id` to `l.last_id`.
-- Topics that the destination no longer subscribes to are omitted if `l.only_subscribed` is true. This file is a
-- fragment.
--
-- ANY is deliberate. With `=`, the planner would drop `entity_key` from the sort order, and could scan job_pkey. The row
-- comparison likewise keeps job_dead out of the plan.
(SELECT k.id, k.destination, k.topic, k.routed, k.redrive, k.created_at, k.finished_at,
        k.status <> 'discarded' AND num_nonnulls(k.payload, k.body) > 0 AS can_be_sent
   FROM outbox.job k
  CROSS JOIN \ir prefer_index_order.sql
  WHERE k.status IN ('done', 'discarded') AND k.entity_key IS NOT NULL AND k.entity_key = ANY (ARRAY[l.entity_key])
    AND k.id BETWEEN l.first_id AND l.last_id
    AND CASE WHEN k.destination <> l.destination THEN false
             WHEN k.status = 'done' OR (SELECT true FROM \ir last_delivery.sql d)
             THEN NOT l.only_subscribed OR \ir is_subscribed.sql
        END
  ORDER BY k.entity_key, k.id
  LIMIT l.cap)
 UNION ALL
(SELECT k.id, k.destination, k.topic, k.routed, k.redrive, k.created_at, k.finished_at,
        k.status <> 'discarded' AND num_nonnulls(k.payload, k.body) > 0 AS can_be_sent
   FROM outbox.job k
  CROSS JOIN \ir prefer_index_order.sql
  WHERE k.status = 'dead' AND k.entity_key <> '' AND k.entity_key <= l.entity_key
    AND (k.entity_key, k.destination, k.id) >= (l.entity_key, l.destination, l.first_id)
    AND CASE WHEN k.destination <> l.destination OR k.id > l.last_id THEN false
             WHEN (SELECT true FROM \ir last_delivery.sql d)
             THEN NOT l.only_subscribed OR \ir is_subscribed.sql
        END
  ORDER BY k.entity_key, k.destination, k.id
  LIMIT l.cap)
