-- Returns the warnings for each capture that can be derived from the system catalog. captures.sql returns the errors.
--
--   renamed      The table was renamed after it was captured, and no other table has replaced it.
--   parent       The partitioned table to which the table has since been attached, if it kept its name.
--   children     The tables that inherit from the table and produce no events.
--   subscribed   Logical replication writes to the table but not to outbox.job, and does not fire the triggers.
--   unsorted     The quoted key columns, if no B-tree index has the key's order (as with WITHOUT OVERLAPS).
--   untracked    The table and those of its partitions whose deletes are captured, but whose TRUNCATE is not recorded.
--
-- locks   none that outlasts the statement; see outbox.capture_size_warning.
SELECT c.tbl::text AS "table", outbox.capture_size_warning(c.tbl) AS size_warning,
       to_jsonb(parse_ident(c.tbl::text)) <> outbox.capture_definition(c.tbl) -> 'source'
       AND outbox.capture_successor(c.tbl) IS NULL AS renamed,
       CASE WHEN outbox.capture_definition(c.tbl) -> 'partition' = 'false' AND outbox.capture_successor(c.tbl) IS NULL
            THEN nullif(pg_partition_root(c.tbl), c.tbl)::regclass::text END AS parent,
       ARRAY(WITH RECURSIVE child (id) AS (
                 SELECT i.inhrelid FROM pg_inherits i WHERE i.inhparent = c.tbl
                  UNION
                 SELECT i.inhrelid FROM child h JOIN pg_inherits i ON i.inhparent = h.id)
             SELECT h.id::regclass::text
               FROM child h
              WHERE NOT EXISTS (SELECT FROM pg_trigger t WHERE t.tgrelid = h.id AND t.tgname = 'outbox_capture_insert')
              ORDER BY 1) AS children,
       EXISTS (SELECT
                 FROM pg_subscription_rel s
                 JOIN pg_trigger t ON t.tgrelid = s.srrelid
                WHERE c.tbl IN (s.srrelid, pg_partition_root(s.srrelid)) AND t.tgenabled = 'O'
                  AND t.tgname IN ('outbox_capture_insert', 'outbox_capture_update', 'outbox_capture_delete'))
       AND NOT EXISTS (SELECT FROM pg_subscription_rel s WHERE s.srrelid = to_regclass('outbox.job')) AS subscribed,
       (SELECT (SELECT string_agg(quote_ident(k.name), ', ' ORDER BY k.place)
                  FROM unnest(c.key) WITH ORDINALITY k (name, place))
          FROM pg_index p
         WHERE p.indrelid = c.tbl AND p.indisprimary AND c.key_is_primary
           AND NOT EXISTS (SELECT
                             FROM pg_index i
                             JOIN pg_class x ON x.oid = i.indexrelid
                             JOIN pg_am m ON m.oid = x.relam
                            WHERE i.indrelid = c.tbl AND m.amname = 'btree' AND i.indisvalid AND i.indpred IS NULL
                              AND i.indkey[0:p.indnkeyatts - 1] = p.indkey[0:p.indnkeyatts - 1])) AS unsorted,
       -- Follow the inherited row triggers, because pg_partition_tree would block while the table is being migrated.
       ARRAY(WITH RECURSIVE family AS (
                 SELECT t.oid, t.tgrelid, t.tgenabled
                   FROM pg_trigger t
                  WHERE t.tgrelid = c.tbl AND t.tgname = 'outbox_capture_delete'
                  UNION ALL
                 SELECT t.oid, t.tgrelid, t.tgenabled FROM family f JOIN pg_trigger t ON t.tgparentid = f.oid)
             SELECT f.tgrelid::regclass::text
               FROM family f
              WHERE f.tgenabled IN ('O', 'A') AND (SELECT outbox.capture_successor(c.tbl)) IS NULL
                AND NOT EXISTS (SELECT
                                  FROM pg_trigger t
                                  JOIN pg_proc p ON p.oid = t.tgfoid
                                 WHERE t.tgrelid = f.tgrelid AND t.tgname = 'outbox_capture_truncate'
                                   AND t.tgenabled IN ('A', f.tgenabled) AND p.proname = 'truncated'
                                   AND p.pronamespace = to_regnamespace('outbox_capture'))
              ORDER BY 1) AS untracked
  FROM outbox.captures() c
