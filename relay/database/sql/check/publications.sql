-- Lists every publication, with the tables in schema outbox whose new columns it would replicate. If `all_tables` or
-- `whole_schema` is true, the publication would also include new tables.
--
-- A row in pg_publication_rel includes a table, except in a FOR ALL TABLES publication, where it excludes the table.
-- New columns are not published if the table has a column list. PostgreSQL 14 has neither column lists nor
-- pg_publication_namespace, so both are read indirectly.
--
-- locks   none: reads the catalog only, and needs no privilege. Avoids pg_publication_tables, which can block on locked
--         application tables.
-- order   name.
SELECT quote_ident(p.pubname) AS name, p.puballtables AS all_tables, s.whole_schema,
       ARRAY(SELECT c.relname::text
               FROM pg_class c
               LEFT JOIN pg_publication_rel r ON r.prpubid = p.oid AND r.prrelid = c.oid
              WHERE c.relnamespace = to_regnamespace('outbox') AND c.relkind = 'r'
                AND CASE WHEN p.puballtables THEN r.oid IS NULL
                         ELSE s.whole_schema OR (r.oid IS NOT NULL AND to_jsonb(r) ->> 'prattrs' IS NULL) END) AS tables
  FROM pg_publication p,
       LATERAL (SELECT EXISTS (SELECT
                                 FROM pg_depend a
                                 JOIN pg_depend b USING (classid, objid)
                                WHERE a.refclassid = 'pg_publication'::regclass AND a.refobjid = p.oid
                                  AND b.refclassid = 'pg_namespace'::regclass
                                  AND b.refobjid = to_regnamespace('outbox')) AS whole_schema) s
 ORDER BY p.pubname
