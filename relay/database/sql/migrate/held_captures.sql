-- Lists the tables with change capture that another table has replaced, for example by taking their name. Returns each
-- table and its replacement. The row changes of a replaced table are diverted to the destination capture-fault; see
-- outbox_capture.judge.
--
-- locks   none: reads the catalog only.
-- order   topic.
SELECT c.tbl::text, outbox.capture_successor(c.tbl)::text
  FROM outbox.captures() c
 WHERE outbox.capture_successor(c.tbl) <> ALL (ARRAY(SELECT pg_catalog.pg_partition_ancestors(c.tbl)) || c.tbl)
