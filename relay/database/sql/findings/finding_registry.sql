-- What the findings need of each registered destination, and the names that live replicas have although they are not
-- registered. Those have nulls.
--
-- locks   none.
-- index   none: one row for each destination and each replica.
-- order   none.
SELECT d.name, d.topics, d.generation, greatest(d.registered_at, d.retired_at) AS synced_at,
       d.paused_at, d.paused_until, d.failing, d.failing_why
  FROM outbox.destination d
 UNION ALL
SELECT n.name, NULL, NULL, NULL, NULL, NULL, NULL, NULL
  FROM (SELECT unnest(r.destinations) AS name
          FROM outbox.replica r
         WHERE r.seen_at BETWEEN now() - %(alive)s::interval AND statement_timestamp() + %(alive)s::interval
        EXCEPT
        SELECT d.name FROM outbox.destination d) n
