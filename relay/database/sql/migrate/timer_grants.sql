-- Lets producers use timers. This is separate from grants.sql, because an administrator may have revoked the grant
-- deliberately.
--
-- locks   none that block other sessions.
GRANT EXECUTE ON FUNCTION outbox.schedule, outbox.unschedule TO outbox_producer
