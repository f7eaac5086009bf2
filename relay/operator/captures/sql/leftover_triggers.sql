-- Returns orphaned capture triggers, such as the TRUNCATE trigger that remains on a detached partition. All names are
-- quoted for SQL.
--
-- A trigger is in use if its table or an ancestor is captured. For the TRUNCATE trigger, only the ancestors of a
-- partition count, as in outbox_capture.truncated. Row triggers also work on an inheritance child. The row triggers
-- that partitions inherit are omitted, because PostgreSQL drops them with the parent's trigger or on a detach.
--
--   is_row_trigger   the trigger still inserts jobs, which go to the error destination, capture-fault
--   detaching_from   the parent, if DETACH PARTITION CONCURRENTLY has not finished
--
-- locks   none on the application's tables, so the statement does not wait for a migration.
-- index   one scan of pg_trigger, then catalog index lookups for each capture trigger.
-- order   owner, table, trigger.
SELECT c.oid::regclass::text AS "table", quote_ident(t.tgname) AS trigger, c.relowner::regrole::text AS owner,
       t.tgtype & 1 = 1 AS is_row_trigger,
       (SELECT i.inhparent::regclass::text FROM pg_inherits i WHERE i.inhrelid = c.oid AND i.inhdetachpending)
           AS detaching_from
  FROM pg_trigger t
  JOIN pg_class c ON c.oid = t.tgrelid
 WHERE t.tgparentid = 0
   AND t.tgfoid = ANY (ARRAY(SELECT p.oid
                               FROM pg_proc p
                              WHERE p.proname IN ('truncated', 'never', 'definition')
                                AND p.pronamespace = to_regnamespace('outbox_capture')))
   AND NOT EXISTS (WITH RECURSIVE ancestor (id) AS (
                       SELECT c.oid
                        UNION
                       SELECT i.inhparent
                         FROM ancestor a
                         JOIN pg_inherits i ON i.inhrelid = a.id
                        WHERE NOT i.inhdetachpending AND (c.relispartition OR t.tgtype & 1 = 1))
                   SELECT FROM ancestor a WHERE outbox.capture_definition(a.id) IS NOT NULL)
 ORDER BY owner, "table", trigger
