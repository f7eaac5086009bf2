-- A captured table that is attached as a partition under its own name has not been replaced.
--
-- why:          it was reported as broken, and its snapshot was refused, although it still made its events
-- locks:        none on a table
-- old replicas: may run
-- transaction:  one

CREATE OR REPLACE FUNCTION outbox.capture_successor(tbl regclass) RETURNS regclass
    LANGUAGE plpgsql STABLE
    SET search_path = pg_catalog, pg_temp
AS $$
DECLARE
    definition jsonb := outbox.capture_definition(tbl);
BEGIN
    RETURN coalesce(
        (SELECT c.oid::regclass
           FROM pg_class c
           JOIN pg_namespace n ON n.oid = c.relnamespace
          WHERE n.nspname = (definition -> 'source' ->> 0)::name AND c.relname = (definition -> 'source' ->> 1)::name
            AND c.relkind IN ('r', 'p', 'f') AND c.oid <> tbl
            AND parse_ident(tbl::text) <> ARRAY[n.nspname::text, definition ->> 'topic']),
        CASE WHEN definition -> 'partition' = 'false' AND definition -> 'source' <> to_jsonb(parse_ident(tbl::text))
             THEN nullif(pg_partition_root(tbl), tbl) END);
END
$$;
