-- outbox.pruned_history does not cover the deletions before migration 72, which created it. Assumes that every job of an
-- endpoint that is older than `age_s` was deleted. Does nothing if no endpoint predates the migration, or once the
-- recorded history covers all endpoints that do.
--
-- locks   the row of outbox.pruned_history.
-- index   migration_pkey. Scans outbox.endpoint, so a replica runs this statement only once.
INSERT INTO outbox.pruned_history AS h (finished_at, endpoint_created_at)
SELECT t.at, t.at
  FROM outbox.migration m
 CROSS JOIN (SELECT now() - %(age_s)s::float8 * interval '1 s') AS t (at)
 WHERE m.version = 72
   AND CASE WHEN NOT EXISTS (SELECT FROM outbox.pruned_history p WHERE p.endpoint_created_at >= m.applied_at)
            THEN EXISTS (SELECT FROM outbox.endpoint e WHERE e.created_at < least(t.at, m.applied_at)) END
    ON CONFLICT (latest) DO UPDATE
       SET finished_at = greatest(h.finished_at, excluded.finished_at),
           endpoint_created_at = greatest(h.endpoint_created_at, excluded.endpoint_created_at)
