-- Returns the captured tables with their definitions and error conditions, including those that have lost their
-- triggers or are gone. Table names are schema-qualified and quoted.
--
-- locks   none.
-- index   truncation_pkey: one row per capture. Everything else comes from the catalog and outbox.capture_record.
-- order   topic.
SELECT format('%%I.%%I', r.schema_name, r.table_name) AS "table", r.topic, r.key, r.columns, r.changed, r.tenant, r.shape,
       r.as_text, r.state, r.missed_at, c.enabled, c.missing, c.key_is_primary,
       outbox.capture_successor(c.tbl)::text AS successor,
       outbox.capture_successor(c.tbl) IN (SELECT pg_partition_ancestors(c.tbl)) AS is_successor_partition,
       outbox.capture_truncated_at(r.topic) AS truncated_at
  FROM outbox.capture_records() r
  LEFT JOIN outbox.captures() c ON c.tbl = r.tbl
 WHERE r.state <> 'removed'
 ORDER BY r.topic COLLATE "C"
