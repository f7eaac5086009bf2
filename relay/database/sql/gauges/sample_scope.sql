-- What a sample has to cover: the number of registered destinations, and whether fingerprints.sql can find anything.
--
-- locks   none.
-- index   destination_pkey; replica_pkey.
SELECT (SELECT count(*) FROM outbox.destination)::integer AS registered,
       EXISTS (SELECT
                 FROM outbox.replica r
                WHERE r.seen_at BETWEEN now() - %(alive)s::interval AND statement_timestamp() + %(alive)s::interval
                  AND r.fingerprints <> '{}') AS compared
