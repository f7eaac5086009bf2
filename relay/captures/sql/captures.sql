-- The captured tables, with their definitions and faults. The name of each is as SQL needs it, with its schema.
--
-- locks   none: reads the catalog only.
-- order   topic.
SELECT c.tbl::text AS "table", c.topic, c.key, c.columns, c.changed, c.tenant, c.shape, c.as_text, c.enabled, c.missing,
       c.key_is_primary, outbox.capture_successor(c.tbl)::text AS successor,
       outbox.capture_successor(c.tbl) IN (SELECT pg_partition_ancestors(c.tbl)) AS is_its_partition
  FROM outbox.captures() c
