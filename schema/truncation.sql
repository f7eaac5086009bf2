-- Records each TRUNCATE of a captured table, because TRUNCATE removes rows without producing events. `relay capture`
-- and the finding capture_truncated report these records. The trigger function outbox_capture.truncated, in
-- capture.sql, writes them.
--
-- `relay migrate` installs the functions from this file. The other statements show what migrations/ builds.

-- Only a topic's latest row matters. Each TRUNCATE inserts its own row, because updating a shared row could block or
-- cause a serialization failure. Rows are keyed by topic so that they survive a restore, a rename or a table swap. They
-- are also kept when a capture is removed, because recreating the capture does not correct a receiver's copy of the
-- table.
CREATE TABLE outbox.truncation (
    topic        text        NOT NULL,
    truncated_at timestamptz NOT NULL,
    CONSTRAINT truncation_pkey PRIMARY KEY (topic, truncated_at)
);

COMMENT ON TABLE outbox.truncation IS 'When captured tables were truncated. `relay capture dismiss` deletes the rows.';

-- Returns the time of a capture's latest TRUNCATE that has not been dismissed, or null. The function is SECURITY
-- DEFINER because a captured table's owner cannot read outbox.truncation.
CREATE FUNCTION outbox.capture_truncated_at(topic text) RETURNS timestamptz
    LANGUAGE plpgsql STABLE
    SECURITY DEFINER
    SET search_path = pg_catalog, pg_temp
AS $$
BEGIN
    RETURN (SELECT t.truncated_at
              FROM outbox.truncation t
             WHERE t.topic = capture_truncated_at.topic
             ORDER BY t.truncated_at DESC
             LIMIT 1);
END
$$;

-- Deletes the TRUNCATE records of a captured table, which the session's role must own, and clears its `missed_at` in
-- outbox.capture_record. `truncated_at` is the time of the latest deleted record, or null. `snapshot_sent` is whether a
-- snapshot has started and finished since both. The record of a TRUNCATE that commits after this call is not deleted.
CREATE FUNCTION outbox.capture_dismiss(tbl regclass, OUT truncated_at timestamptz, OUT snapshot_sent boolean)
    LANGUAGE plpgsql
    SECURITY DEFINER
    SET search_path = pg_catalog, pg_temp
AS $$
DECLARE
    own_topic text := outbox.snapshot_topic(tbl);
    missed timestamptz := (SELECT r.missed_at FROM outbox.capture_records() r WHERE r.tbl = capture_dismiss.tbl);
BEGIN
    UPDATE outbox.capture_record r SET missed_at = NULL WHERE r.topic = own_topic AND r.missed_at <= missed;
    WITH deleted AS (DELETE FROM outbox.truncation t WHERE t.topic = own_topic RETURNING t.truncated_at)
    SELECT max(d.truncated_at) INTO truncated_at FROM deleted d;
    snapshot_sent := EXISTS (SELECT
                               FROM outbox.snapshot s
                              WHERE s.topic = own_topic AND s.started_at > greatest(truncated_at, missed)
                                AND s.finished_at IS NOT NULL);
END
$$;
