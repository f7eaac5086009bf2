-- Records this service's retention, and deletes the rows that no longer protect anything:
--
--   * A row expires once all the history from before its last refresh is past its retention.
--   * A row is an earlier configuration of this service if no running replica has that configuration, and either they
--     share a destination or this service has succeeded it: the row has no destination or endpoints left to itself, and
--     its refreshes ended when this service began. A stopped service that has only endpoints can look the same, so a
--     service with the default retention (`is_default`) succeeds nobody.
--
-- locks   this service's row. The other rows, SKIP LOCKED, so that two configurations cannot deadlock.
-- index   service_retention_pkey. Scans outbox.service_retention, outbox.destination and outbox.replica, which are small.
WITH own AS MATERIALIZED (
    SELECT coalesce(min(s.since), now()) AS since
      FROM outbox.service_retention s
     WHERE s.service = %(service)s OR EXISTS (SELECT unnest(s.destinations) INTERSECT SELECT unnest(%(destinations)s::text[]))
),
outdated AS (
    DELETE FROM outbox.service_retention
     WHERE service = ANY (ARRAY(
           SELECT s.service
             FROM outbox.service_retention s
            CROSS JOIN own
            CROSS JOIN LATERAL (
                  SELECT s.endpoints AND NOT %(endpoints)s
                         AND NOT EXISTS (SELECT FROM outbox.endpoint_setting e WHERE NOT e.enabled) AS has_endpoints,
                         EXISTS (SELECT unnest(s.destinations)
                                 EXCEPT
                                 SELECT d.name FROM outbox.destination d WHERE d.retired_at IS NOT NULL) AS has_destinations
                  ) remaining
            WHERE s.service <> %(service)s
              AND (extract(epoch FROM now() - s.recorded_at) > greatest(s.done_s, s.attempt_s) + %(slack_s)s::float8
                   OR (EXISTS (SELECT unnest(s.destinations) INTERSECT SELECT unnest(%(destinations)s::text[]))
                       OR NOT (%(is_default)s OR remaining.has_destinations OR remaining.has_endpoints)
                          AND extract(epoch FROM s.recorded_at - own.since) < %(slack_s)s::float8)
                      -- A replica's row does not show whether it serves endpoints, so this replica's row can match too.
                      AND (s.destinations = %(destinations)s::text[] AND NOT remaining.has_endpoints
                           OR NOT EXISTS (SELECT
                                            FROM outbox.replica r
                                           WHERE r.destinations = s.destinations AND
                                                 r.seen_at BETWEEN now() - %(alive)s::interval AND statement_timestamp() + %(alive)s::interval)))
              FOR UPDATE OF s SKIP LOCKED))
)
INSERT INTO outbox.service_retention (service, destinations, endpoints, done_s, attempt_s, recorded_at, since)
SELECT %(service)s, %(destinations)s::text[], %(endpoints)s, %(done_s)s, %(attempt_s)s, now(), own.since FROM own
    ON CONFLICT (service) DO UPDATE
       SET done_s = excluded.done_s, attempt_s = excluded.attempt_s, recorded_at = excluded.recorded_at
