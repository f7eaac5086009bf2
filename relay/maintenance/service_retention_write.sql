-- Records this service's retention, and deletes the rows that no longer protect anything:
--
--   * A row that shares a destination with this service is an earlier configuration of the same service, unless a
--     running replica still has that row's different destinations.
--   * A row expires once all the history from before its last refresh is past its retention.
--
-- locks   this service's row. The other rows, SKIP LOCKED, so that two configurations cannot deadlock.
-- index   service_retention_pkey. Scans outbox.service_retention and outbox.replica, which are small.
WITH outdated AS (
    DELETE FROM outbox.service_retention
     WHERE service = ANY (ARRAY(
           SELECT s.service
             FROM outbox.service_retention s
            WHERE s.service <> %(service)s
              AND (extract(epoch FROM now() - s.recorded_at) > greatest(s.done_s, s.attempt_s) + %(slack_s)s::float8
                   OR EXISTS (SELECT unnest(s.destinations) INTERSECT SELECT unnest(%(destinations)s::text[]))
                      AND NOT EXISTS (SELECT
                                        FROM outbox.replica r
                                       WHERE r.destinations = s.destinations AND r.destinations <> %(destinations)s::text[] AND
                                             r.seen_at BETWEEN now() - %(alive)s::interval AND statement_timestamp() + %(alive)s::interval))
              FOR UPDATE SKIP LOCKED))
)
INSERT INTO outbox.service_retention (service, destinations, endpoints, done_s, attempt_s, recorded_at)
VALUES (%(service)s, %(destinations)s::text[], %(endpoints)s, %(done_s)s, %(attempt_s)s, now())
    ON CONFLICT (service) DO UPDATE
       SET done_s = excluded.done_s, attempt_s = excluded.attempt_s, recorded_at = excluded.recorded_at
