-- Scans `batch_size` endpoints after a position, and returns up to `limit` that match. The last one of a full scan is
-- returned too, as the position for the next page.
--
-- An active endpoint whose last attempt has failed has the condition `failing`, and any other has its state. Unless the
-- search is `exact`, `active` also matches those that fail, and `failing` those that were paused or disabled
-- afterwards.
--
-- locks   none.
-- index   endpoint_slot.
-- order   tenant, slot.
SELECT s.*
  FROM (SELECT e.name, e.tenant, e.slot, e.origin, e.topics, e.state, c.condition, e.failing_since, e.failing_why,
               strpos(lower(concat_ws(E'\n', e.tenant, e.origin, e.name)), lower(%(text)s::text)) > 0
               AND (%(tenant)s::text IS NULL OR e.tenant = %(tenant)s::text)
               AND (%(condition)s::text IS NULL OR c.condition = %(condition)s::text
                    OR (NOT %(exact)s::boolean
                        AND (e.state = %(condition)s::text
                             OR (%(condition)s::text = 'failing' AND e.failing_since IS NOT NULL)))) AS matches,
               row_number() OVER (ORDER BY e.tenant, e.slot) = %(batch_size)s AS is_last
          FROM outbox.endpoint e
         CROSS JOIN LATERAL (
               SELECT CASE WHEN e.state = 'active' AND e.failing_since IS NOT NULL THEN 'failing' ELSE e.state END
               ) AS c (condition)
         WHERE (e.tenant, e.slot) > (%(after_tenant)s::text, %(after_slot)s::integer)
         ORDER BY e.tenant, e.slot
         LIMIT %(batch_size)s) s
 WHERE s.matches OR s.is_last
 ORDER BY s.tenant, s.slot
 LIMIT %(limit)s
