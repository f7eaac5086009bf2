-- Deletes up to `limit` timers of a tenant, and returns their number. If `erased_at` is given, timers created after
-- that time are kept, because they belong to a newer tenant with the same name.
--
-- locks   the rows, SKIP LOCKED: waiting for one while holding others could deadlock with a producer.
-- index   timer_pkey.
-- order   none.
WITH deleted AS (
    DELETE FROM outbox.timer t
     WHERE t.ctid = ANY (ARRAY(SELECT k.ctid
                                 FROM outbox.timer k
                                WHERE k.tenant = %(tenant)s::text
                                  AND k.created_at <= coalesce(%(erased_at)s::timestamptz, 'infinity')
                                LIMIT %(limit)s
                                  FOR UPDATE SKIP LOCKED))
    RETURNING 1
)
SELECT count(*) AS deleted FROM deleted
