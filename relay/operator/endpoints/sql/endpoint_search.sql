-- Searches endpoints with keyset pagination. Scans `batch_size` endpoints after (`after_tenant`, `after_slot`), and
-- returns up to `limit` matches. The last row of a full batch is returned even if it does not match, as the next
-- cursor.
--
-- An endpoint's condition is `failing` if it is active and its last attempt failed, and otherwise its state. If `exact`
-- is false, `active` also matches failing endpoints, and `failing` also matches endpoints that were paused or disabled
-- after a failure.
--
-- locks   none.
-- index   endpoint_slot.
-- order   tenant, slot.
SELECT s.*
  FROM (SELECT e.name, e.tenant, e.slot, e.origin, e.topics, e.state, c.condition, e.failing_since, e.failing_why,
               e.description,
               strpos(lower(concat_ws(E'\n', e.tenant, e.origin, e.name, e.description)), lower(%(text)s::text)) > 0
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
