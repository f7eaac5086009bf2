-- Returns the endpoint topics that replicas are configured with, but that the endpoint topic catalog (outbox.topic)
-- does not route to endpoints.
--
-- Connected replicas publish these topics in their heartbeats. A sleeping database has no heartbeats, so the caller
-- passes its own configured `topics`. `since` is the time at which `relay sync` removed the topic, which survives replica
-- restarts. If the topic was never removed, `since` is the time at which a replica first found it missing, or null.
--
-- locks   none.
-- index   topic_pkey. outbox.replica is scanned.
-- order   name.
WITH configured AS (
    SELECT m.key AS name, r.seen_at - m.value::float8 * interval '1 s' AS since
      FROM outbox.replica r
     CROSS JOIN LATERAL jsonb_each_text(r.state #> '{(replica),missing_topics}') m
     WHERE r.seen_at BETWEEN now() - %(alive)s::interval AND statement_timestamp() + %(alive)s::interval
     UNION ALL
    SELECT unnest(%(topics)s::text[]), NULL
)
SELECT w.name,
       coalesce((SELECT (e.topics_removed_at ->> w.name)::timestamptz FROM outbox.endpoint_setting e),
                min(w.since)) AS since,
       coalesce((SELECT e.generation FROM outbox.endpoint_setting e), 0) AS generation
  FROM configured w
 WHERE NOT EXISTS (SELECT FROM outbox.topic t WHERE t.name = w.name AND t.routed)
 GROUP BY w.name
 ORDER BY w.name
