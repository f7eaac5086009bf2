-- Returns every existing or recorded capture with its state; see outbox.capture_records. Table names are
-- schema-qualified and quoted, as in captures.sql.
--
-- locks   none.
-- index   none: one row per table that was ever captured.
-- order   topic, table.
SELECT format('%%I.%%I', r.schema_name, r.table_name) AS "table", r.topic, r.key, r.columns, r.changed, r.tenant, r.shape,
       r.as_text, r.schema_name, r.table_name, r.state, r.removed_columns, r.missed_at
  FROM outbox.capture_records() r
 ORDER BY r.topic COLLATE "C", r.schema_name, r.table_name
