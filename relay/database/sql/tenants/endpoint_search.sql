-- Scans `width` endpoints after a position, and returns up to `most` that match. The last one of a full scan is
-- returned too, as the position for the next page.
--
-- locks   none.
-- index   endpoint_slot.
-- order   tenant, slot.
SELECT s.*
  FROM (SELECT e.name, e.tenant, e.slot, e.origin, e.topics, e.state, e.failing_since,
               strpos(lower(concat_ws(E'\n', e.tenant, e.origin, e.name)), lower(%(text)s::text)) > 0
               AND (%(tenant)s::text IS NULL OR e.tenant = %(tenant)s::text)
               AND (%(condition)s::text IS NULL OR e.state = %(condition)s::text
                    OR (%(condition)s::text = 'failing' AND e.failing_since IS NOT NULL)) AS matches,
               row_number() OVER (ORDER BY e.tenant, e.slot) = %(width)s AS is_last
          FROM outbox.endpoint e
         WHERE (e.tenant, e.slot) > (%(after_tenant)s::text, %(after_slot)s::integer)
         ORDER BY e.tenant, e.slot
         LIMIT %(width)s) s
 WHERE s.matches OR s.is_last
 ORDER BY s.tenant, s.slot
 LIMIT %(most)s
