-- Raises or lowers the idle flag, which tells the producers' trigger whether an idle replica waits for a NOTIFY.
--
-- The raised flag is the time in seconds when a replica was last idle, and counts for 15 s. So the flag of a killed
-- replica expires on its own. The lowered flag is 0.
--
-- locks   none that lasts. A sequence is written outside of the transaction, and everyone sees its value at once.
SELECT setval('outbox.idle', flag.value)
  FROM (SELECT CASE WHEN %(idle)s::boolean THEN extract(epoch FROM clock_timestamp())::bigint ELSE 0 END AS value) flag
 WHERE pg_sequence_last_value('outbox.idle') IS DISTINCT FROM flag.value
