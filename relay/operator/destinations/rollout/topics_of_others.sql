-- Returns the configured topics of the running replicas other than `name`, by destination. If `include_silent` is true,
-- also counts the replicas that have not shut down, and were last seen up to an hour ago.
--
-- If `is_starting` is true, omits the destinations of the replicas that `name` supersedes: replicas with another
-- fingerprint and an earlier configuration. `name` would send their topics to another URL, or without their templates.
-- The fingerprint does not apply to the endpoint topic catalog, `catalog`.
--
-- locks   none.
-- index   replica_pkey, replica_topics_pkey. outbox.replica_topics is also scanned: about one row per replica.
-- order   none.
SELECT d.key AS destination, array_agg(DISTINCT p.topic) AS topics
  FROM outbox.replica_topics t
 CROSS JOIN LATERAL jsonb_each(t.topics) d
 CROSS JOIN LATERAL jsonb_array_elements_text(d.value) AS p (topic)
 WHERE t.replica <> %(name)s AND NOT t.stopped
   AND (t.expires_at > now()
        OR %(include_silent)s::boolean AND t.expires_at > now() - interval '1 hour'
        OR EXISTS (SELECT
                     FROM outbox.replica r
                    WHERE r.name = t.replica
                      AND r.seen_at BETWEEN now() - %(alive)s::interval AND statement_timestamp() + %(alive)s::interval))
   AND (NOT %(is_starting)s::boolean OR d.key = %(catalog)s
        OR NOT EXISTS (SELECT
                         FROM outbox.replica_topics own
                        WHERE own.replica = %(name)s
                          AND own.fingerprint <> t.fingerprint AND own.first_seen_at > t.first_seen_at))
 GROUP BY d.key
