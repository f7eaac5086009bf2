-- Publishes a replica's configuration. The replica counts as running for `for_s` seconds even without a heartbeat. A
-- running replica rewrites its row at least every minute or with every visit.
--
-- The row inherits `first_seen_at` from the rows with the same configuration. Rows are deleted a day after they expire,
-- or after an hour if this row replaces them, so that frequent restarts do not fill the table.
--
-- Returns whether any replica has postponed the removal of a topic that this replica could remove.
--
-- locks   the expired rows, SKIP LOCKED, and this replica's row.
-- index   replica_topics_pkey, replica_pkey. outbox.replica_topics is also scanned: about one row per replica and recent
--         configuration.
WITH same AS (
    SELECT s.replica, s.first_seen_at
      FROM outbox.replica_topics s
     WHERE s.fingerprint = %(fingerprint)s AND s.topics = %(topics)s::jsonb
       AND (s.expires_at >= now() - interval '1 day' OR s.replica = %(name)s)
),
expired AS (
    DELETE FROM outbox.replica_topics t
     WHERE t.replica = ANY (ARRAY(SELECT k.replica
                                    FROM outbox.replica_topics k
                                   WHERE k.expires_at < now() - interval '1 hour' AND k.replica <> %(name)s
                                     AND (k.expires_at < now() - interval '1 day'
                                          OR k.kept = '{}' AND k.replica IN (SELECT s.replica FROM same s))
                                     FOR UPDATE SKIP LOCKED))
),
published AS (
    INSERT INTO outbox.replica_topics AS t (replica, topics, fingerprint, first_seen_at, expires_at)
    VALUES (%(name)s, %(topics)s::jsonb, %(fingerprint)s, coalesce((SELECT min(s.first_seen_at) FROM same s), now()),
            now() + %(for_s)s::float8 * interval '1 s')
        ON CONFLICT (replica) DO UPDATE
           -- Assigning the old value reuses its TOAST data, so that thousands of topics are not written every time.
           SET topics = CASE WHEN t.topics = excluded.topics THEN t.topics ELSE excluded.topics END,
               fingerprint = excluded.fingerprint,
               first_seen_at = excluded.first_seen_at,
               expires_at = greatest(t.expires_at, excluded.expires_at),
               -- A publication can arrive after topics_withdraw.sql, when the replica has already left the fleet.
               stopped = t.stopped AND NOT EXISTS (SELECT FROM outbox.replica r WHERE r.name = t.replica)
)
SELECT EXISTS (SELECT
                 FROM outbox.replica_topics t
                CROSS JOIN LATERAL jsonb_each(t.kept) k
                WHERE NOT (%(topics)s::jsonb -> k.key) @> k.value) AS has_kept_topics
