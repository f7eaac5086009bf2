-- Returns the facts that are needed to diagnose problems with each registered destination. Also returns a row, with
-- only `name` set, for each destination that live replicas are configured with but that is not registered.
--
-- `wanted` lists the topics that live replicas recently found missing from the registry. `plain_at` and `page_at` are
-- the times of the last successful request that got a normal response, and of the last one that got a web page; see
-- successes_write.sql.
--
-- locks   none.
-- index   last_delivery_pkey; last_success_pkey. The other tables are small: one row per destination or replica.
-- order   none.
WITH wanted AS MATERIALIZED (
    SELECT u.key AS name, array_agg(DISTINCT t.topic) AS topics
      FROM outbox.replica r
     CROSS JOIN LATERAL jsonb_each(r.state #> '{(replica),unregistered}') u
     CROSS JOIN LATERAL jsonb_array_elements_text(u.value) AS t (topic)
     WHERE r.seen_at BETWEEN now() - %(alive)s::interval AND statement_timestamp() + %(alive)s::interval
     GROUP BY u.key
)
SELECT d.name, d.topics, d.generation, greatest(d.registered_at, d.retired_at) AS synced_at,
       d.paused_at, d.paused_until, d.failing, d.failing_why, coalesce(w.topics, '{}') AS wanted,
       (SELECT l.sent_at FROM outbox.last_delivery l WHERE l.destination = d.name) AS delivered_at,
       (SELECT l.sent_at FROM outbox.last_success l WHERE l.destination = d.name AND NOT l.is_web_page) AS plain_at,
       (SELECT l.sent_at FROM outbox.last_success l WHERE l.destination = d.name AND l.is_web_page) AS page_at
  FROM outbox.destination d
  LEFT JOIN wanted w ON w.name = d.name
 UNION ALL
SELECT n.name, NULL, NULL, NULL, NULL, NULL, NULL, NULL, NULL, NULL, NULL, NULL
  FROM (SELECT unnest(r.destinations) AS name
          FROM outbox.replica r
         WHERE r.seen_at BETWEEN now() - %(alive)s::interval AND statement_timestamp() + %(alive)s::interval
        EXCEPT
        SELECT d.name FROM outbox.destination d) n
