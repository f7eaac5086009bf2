-- Lets producers use timers. It is not in grants.sql, since an administrator may have revoked that.
--
-- locks   none that anybody waits for.
GRANT EXECUTE ON FUNCTION outbox.schedule, outbox.unschedule TO outbox_producer
