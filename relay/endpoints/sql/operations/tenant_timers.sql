-- Counts the timers that tenant_timers_delete.sql is meant to delete.
--
-- locks   none.
-- index   timer_pkey.
SELECT count(*) AS timers
  FROM outbox.timer t
 WHERE t.tenant = %(tenant)s::text AND t.created_at <= coalesce(%(erased_at)s::timestamptz, 'infinity')
