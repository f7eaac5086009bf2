-- Replaces the stored incidents and emits `events`. Does nothing if `checked_at` no longer equals `previous`, which
-- means that another replica has stored a check in the meantime. Returns one row per event emitted.
--
-- locks   the row of outbox.incident_state. This lock also keeps the events about each subject in order.
-- index   incident_state_pkey.
-- order   none: a check emits at most one event per subject.
WITH stored AS (
    INSERT INTO outbox.incident_state AS i (checked_at, next_check_at, incidents)
    VALUES (%(checked_at)s::timestamptz, to_timestamp(%(next_check_s)s::float8), %(incidents)s::jsonb)
        ON CONFLICT (latest) DO UPDATE
       SET checked_at = excluded.checked_at, next_check_at = excluded.next_check_at, incidents = excluded.incidents
     WHERE i.checked_at = %(previous)s::timestamptz
    RETURNING true
)
SELECT outbox.write_event(e.event, e.destination, e.data)
  FROM stored, jsonb_to_recordset(%(events)s::jsonb) AS e (event text, destination text, data json)
