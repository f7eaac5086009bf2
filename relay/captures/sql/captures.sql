-- Returns the captured tables with their definitions and error conditions. Table names are schema-qualified and quoted.
--
-- locks   none.
-- index   truncation_pkey: one row per capture. Everything else comes from the catalog.
-- order   topic.
SELECT c.tbl::text AS "table", c.topic, c.key, c.columns, c.changed, c.tenant, c.shape, c.as_text, c.enabled, c.missing,
       c.key_is_primary, outbox.capture_successor(c.tbl)::text AS successor,
       outbox.capture_successor(c.tbl) IN (SELECT pg_partition_ancestors(c.tbl)) AS is_successor_partition,
       outbox.capture_truncated_at(c.topic) AS truncated_at
  FROM outbox.captures() c
