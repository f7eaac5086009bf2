-- Returns one row of catalog data and statistics about the job table. Reads no jobs, so any role may run it.
--
-- Row counts and index sizes come from pg_class, where VACUUM and ANALYZE update both together. Later inserts therefore
-- cannot make an index look bloated. Index sizes are capped at the actual file size, because restored statistics may
-- describe larger indexes. `unsettled_pages` counts pages that are not all-visible, whose dead or uncommitted rows may
-- be missing from `live_rows`. Only B-tree indexes are counted, because a user's index of another type can have many
-- entries per row.
--
-- locks   ACCESS SHARE on each index of the job table, briefly.
-- index   system catalog indexes only.
SELECT greatest(age(c.relfrozenxid), (SELECT age(t.relfrozenxid) FROM pg_class t WHERE t.oid = c.reltoastrelid)) AS age,
       current_setting('autovacuum_freeze_max_age')::integer AS freeze_age,
       current_setting('autovacuum')::boolean AS server_vacuums,
       coalesce((SELECT o.option_value::boolean
                   FROM pg_options_to_table(c.reloptions) o
                  WHERE o.option_name = 'autovacuum_enabled'), true) AS table_allows_it,
       pg_stat_get_vacuum_count(c.oid) AS manual_vacuums,
       greatest(pg_stat_get_last_vacuum_time(c.oid), pg_stat_get_last_autovacuum_time(c.oid)) AS vacuumed_at,
       greatest(c.reltuples::bigint, pg_stat_get_live_tuples(c.oid)) AS live_rows,
       pg_stat_get_dead_tuples(c.oid) AS dead_rows,
       greatest(c.relpages - c.relallvisible, 0) AS unsettled_pages,
       (SELECT coalesce(sum(least(x.relpages * current_setting('block_size')::bigint, pg_relation_size(x.oid))), 0)
          FROM pg_index i
          JOIN pg_class x ON x.oid = i.indexrelid
         WHERE i.indrelid = c.oid AND i.indisvalid
           AND x.relam = (SELECT m.oid FROM pg_am m WHERE m.amname = 'btree'))::bigint AS index_bytes
  FROM pg_class c
 WHERE c.oid = 'outbox.job'::regclass
