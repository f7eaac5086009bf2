-- Returns one row that identifies what keeps vacuum from removing dead rows, with the job table's dead tuple count.
--
-- `held_s` is the age of the oldest transaction, including prepared transactions. `held_transactions` is the age of the
-- xmin horizon, which a replication slot or a standby can also hold back. `kind` and `name` identify the holder of the
-- horizon. `lasting` is true if the horizon is older than the latest gauge sample, which rules out short transactions.
--
-- A snapshot blocks vacuum only in its own database. A transaction that has written blocks vacuum in all databases,
-- because every new snapshot must treat it as open. Those snapshots share the writer's horizon, so ties are resolved in
-- favor of the writer. A standby with hot_standby_feedback and no slot appears as a session without a database. A
-- running VACUUM is ignored, because it does not block other vacuums.
--
-- Every role sees the horizons, users and application names of all sessions. To see when other users' transactions
-- began, it must be a member of pg_read_all_stats or pg_monitor.
--
-- locks   none.
-- index   none: one row for each connection, slot and prepared transaction.
WITH holder AS MATERIALIZED (
    SELECT CASE WHEN a.datid IS NULL THEN 'standby' ELSE 'session' END AS kind, a.pid::text AS name,
           a.usename::text AS role, a.application_name AS application, NULL AS gid, NULL AS database,
           a.xact_start AS since, greatest(age(a.backend_xmin), age(a.backend_xid)) AS transactions,
           age(a.backend_xid) AS written
      FROM pg_stat_activity a
     WHERE a.pid <> pg_backend_pid()
       AND CASE WHEN a.datname = current_database() THEN a.backend_xmin IS NOT NULL OR a.backend_xid IS NOT NULL
                WHEN a.datid IS NULL THEN a.backend_xmin IS NOT NULL AND a.usesysid IS NOT NULL
                ELSE a.backend_xid IS NOT NULL AND a.usesysid IS NOT NULL END
       AND NOT EXISTS (SELECT FROM pg_stat_progress_vacuum v WHERE v.pid = a.pid)
     UNION ALL
    SELECT 'prepared', p.transaction::text, p.owner::text, NULL, quote_literal(p.gid), quote_ident(p.database),
           p.prepared, age(p.transaction), age(p.transaction)
      FROM pg_prepared_xacts p
     UNION ALL
    SELECT 'slot', s.slot_name::text, NULL, NULL, NULL, NULL, NULL, age(s.xmin), NULL
      FROM pg_replication_slots s
     WHERE s.xmin IS NOT NULL
)
SELECT coalesce(extract(epoch FROM clock_timestamp() - a.since), 0)::float8 AS held_s,
       coalesce(h.transactions, 0) AS held_transactions,
       pg_stat_get_dead_tuples('outbox.job'::regclass) AS dead_rows,
       coalesce(h.transactions >= (SELECT age(s.xmin) FROM outbox.sample s), false) AS lasting,
       h.kind, h.name, h.role, h.application, h.gid, h.database
  FROM (SELECT min(k.since) AS since FROM holder k) a
  LEFT JOIN (SELECT k.*
               FROM holder k
              ORDER BY k.transactions DESC, k.written DESC NULLS LAST, k.since, k.name
              LIMIT 1) h ON true
