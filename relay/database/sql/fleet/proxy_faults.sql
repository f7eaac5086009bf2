-- The live replicas at which the proxy of the endpoints has failed its last test, and why; see relay/pipeline/beat.py.
--
-- locks   none.
-- index   replica_pkey: one row for each replica.
-- order   name.
SELECT r.state -> 'ep.*' ->> 'proxy' AS why
  FROM outbox.replica r
 WHERE r.seen_at > now() - interval '15 s'
   AND (r.seen_at < statement_timestamp() + interval '15 s' OR r.joined_at IS NULL) AND r.state -> 'ep.*' ? 'proxy'
 ORDER BY r.name
