-- Detects the application's migrations that change a query capture's documents without firing a trigger, such as
-- replacing a column or detaching a partition. Event triggers would need a superuser, so replicas compare a fingerprint
-- of the catalog instead: before and after each batch, and periodically while there is no batch.
--
-- `relay migrate` installs the functions from this file.
--
-- A needless comparison, as after VACUUM FULL or a restore, sends nothing.

-- Returns every word of some SQL that could be a name.
CREATE FUNCTION outbox.names_in_sql(code text) RETURNS name[]
    LANGUAGE plpgsql IMMUTABLE
    SET search_path = pg_catalog, pg_temp
AS $$
DECLARE
    separators CONSTANT text := E'\t\n\r!"#%&''()*+,-./:;<=>?@[]^{|}~';
BEGIN
    RETURN ARRAY(SELECT unnest(string_to_array(translate(lower(code COLLATE "C"), separators, repeat(' ', 40)), ' '))
                  UNION
                 SELECT replace(m[1], '""', '"') COLLATE "C" FROM regexp_matches(code, '"((?:[^"]|"")+)"', 'g') m);
END
$$;

-- Returns the relations, views' rules, functions, operators and types that a query may use. PostgreSQL records no
-- dependencies for the text of the query or of a function, so any object that such a text names counts as used.
--
-- locks   none: reads the catalog only.
CREATE FUNCTION outbox.query_objects(definition jsonb) RETURNS TABLE (class oid, id oid, names name[])
    LANGUAGE plpgsql STABLE ROWS 10
    SET search_path = pg_catalog, pg_temp
    SET enable_seqscan = off SET enable_bitmapscan = off SET enable_hashjoin = off SET enable_mergejoin = off
    SET jit = off SET plan_cache_mode = force_generic_plan
AS $$
DECLARE
    path CONSTANT name[] := outbox.names_in_sql(definition ->> 'search_path');
BEGIN
    RETURN QUERY
    WITH RECURSIVE used (class, id, names) AS (
        SELECT 0::oid, 0::oid, outbox.names_in_sql(definition ->> 'query')
         UNION
        SELECT c.tableoid, c.oid, NULL
          FROM (SELECT s ->> 'schema', s ->> 'table' FROM jsonb_array_elements(definition -> 'sources') s
                 UNION ALL
                SELECT s ->> 0, s ->> 1 FROM jsonb_array_elements(nullif(definition -> 'ignored', 'null')) s
               ) AS t (schema, name)
          JOIN pg_namespace n ON n.nspname = t.schema::name
          JOIN pg_class c ON (c.relname, c.relnamespace) = (t.name::name, n.oid)
         UNION
        SELECT x.class, x.id,
               (SELECT outbox.names_in_sql(concat_ws(' ', f.prosrc, f.proconfig, f.pronamespace::regnamespace))
                  FROM pg_proc f WHERE x.class = 'pg_proc'::regclass AND f.oid = x.id)
          FROM used u
         CROSS JOIN LATERAL (
               SELECT o.tableoid, o.oid
                 FROM (SELECT c.tableoid, c.oid, c.relnamespace
                         FROM pg_class c WHERE c.relname = ANY (u.names) AND c.relkind = 'v'
                        UNION ALL
                       SELECT f.tableoid, f.oid, f.pronamespace FROM pg_proc f WHERE f.proname = ANY (u.names)
                        UNION ALL
                       SELECT t.tableoid, t.oid, t.typnamespace
                         FROM pg_type t WHERE t.typname = ANY (u.names) AND t.typtype = 'e') o
                WHERE u.names IS NOT NULL
                  AND (SELECT n.nspname FROM pg_namespace n WHERE n.oid = o.relnamespace) = ANY (path || u.names)
                UNION ALL
               SELECT d.refclassid, d.refobjid
                 FROM pg_depend d
                WHERE (d.classid, d.objid) = (u.class, u.id)
                  AND d.refclassid IN ('pg_class'::regclass, 'pg_proc'::regclass, 'pg_operator'::regclass,
                                       'pg_type'::regclass)
                UNION ALL
               SELECT r.tableoid, r.oid
                 FROM pg_rewrite r WHERE u.class = 'pg_class'::regclass AND r.ev_class = u.id AND r.ev_type = '1'
                UNION ALL
               SELECT 'pg_class'::regclass, t.typrelid FROM pg_type t WHERE u.class = 'pg_type'::regclass AND t.oid = u.id
               ) AS x (class, id)
         -- Lower OIDs are built in.
         WHERE x.id >= 16384
    ),
    -- Partitions can be many, and depend on nothing that their parents do not.
    with_children (class, id, names) AS (
        SELECT * FROM used
         UNION
        SELECT u.class, i.inhrelid, NULL
          FROM with_children u
         -- A plain join can compare every pair of partitions.
         CROSS JOIN LATERAL (
               SELECT * FROM pg_inherits o WHERE u.class = 'pg_class'::regclass AND o.inhparent = u.id OFFSET 0) i
    )
    SELECT * FROM with_children;
END
$$;

-- Returns three hashes: of the files that contain the sources' rows, of the sources' columns and the query's views,
-- functions and types, and of the other tables. With a tenant, a column that nothing names counts only once it is
-- dropped, so that adding one sends customers nothing.
--
-- locks   none: reads the catalog only.
CREATE FUNCTION outbox.query_fingerprint(definition jsonb) RETURNS numeric[]
    LANGUAGE plpgsql STABLE
    SET search_path = pg_catalog, pg_temp
    SET enable_seqscan = off SET enable_bitmapscan = off SET jit = off SET plan_cache_mode = force_generic_plan
AS $$
DECLARE
    sources CONSTANT oid[] := ARRAY(
        SELECT c.oid
          FROM jsonb_array_elements(definition -> 'sources') s
          JOIN pg_namespace n ON n.nspname = (s ->> 'schema')::name
         CROSS JOIN LATERAL (
               SELECT o.oid FROM pg_class o WHERE (o.relname, o.relnamespace) = ((s ->> 'table')::name, n.oid) OFFSET 0) c);
BEGIN
    RETURN (
        WITH RECURSIVE watched (id) AS (
            SELECT unnest(sources)
             UNION
            SELECT i.inhrelid
              FROM watched w CROSS JOIN LATERAL (SELECT * FROM pg_inherits o WHERE o.inhparent = w.id OFFSET 0) i
        ),
        used AS MATERIALIZED (
            SELECT o.*, c.relkind, c.relfilenode,
                   (c.relkind NOT IN ('v', 'c') AND o.id NOT IN (TABLE watched)) IS TRUE AS is_other,
                   -- Partitions can be many, and have the columns of their parent.
                   CASE WHEN NOT c.relispartition OR c.oid = ANY (sources) THEN c.oid
                        -- A source can store values of another table's row type.
                        WHEN o.class = 'pg_type'::regclass
                        THEN (SELECT t.typrelid
                                FROM pg_type t
                               WHERE t.oid = o.id AND t.typtype = 'c'
                                 AND t.oid IN (SELECT s.id FROM outbox.query_objects(definition - 'query' - 'ignored') s)
                             ) END AS columns_of
              FROM outbox.query_objects(definition) o
              LEFT JOIN LATERAL (
                   SELECT * FROM pg_class r WHERE o.class = 'pg_class'::regclass AND r.oid = o.id OFFSET 0) c ON true)
        SELECT ARRAY[sum(hashtextextended(f.fact, u.id::bigint)) FILTER (WHERE NOT u.is_other AND f.is_file),
                     sum(hashtextextended(f.fact, u.id::bigint)) FILTER (WHERE NOT u.is_other AND NOT f.is_file),
                     sum(hashtextextended(f.fact, u.id::bigint)) FILTER (WHERE u.is_other)]
          FROM used u
         CROSS JOIN LATERAL (
               SELECT true, u.relfilenode::text WHERE u.relkind = 'r'
                UNION ALL
               SELECT false, concat_ws(' ', a.attnum, a.attname, a.atttypid, a.atttypmod, a.attcollation)
                 FROM (SELECT * FROM pg_attribute o WHERE o.attrelid = u.columns_of AND o.attnum > 0 OFFSET 0) a
                WHERE definition ->> 'tenant' IS NULL OR a.attisdropped
                   OR a.attname = ANY (ARRAY(SELECT unnest(o.names) FROM used o))
                UNION ALL
               SELECT false, concat_ws(' ', e.oid, e.enumlabel)
                 FROM pg_enum e WHERE u.class = 'pg_type'::regclass AND e.enumtypid = u.id
                UNION ALL
               SELECT false, outbox.code_version(u.class, u.id)
                WHERE u.class IN ('pg_rewrite'::regclass, 'pg_proc'::regclass)) AS f (is_file, fact));
END
$$;

-- Returns a hash of the stored form of a view's rule or of a function. It contains OIDs, so a restore changes it.
-- Before PostgreSQL 17, that form also contains positions in the script that created it, which are left out.
CREATE FUNCTION outbox.code_version(class oid, id oid) RETURNS text
    LANGUAGE plpgsql STABLE
    SET search_path = pg_catalog, pg_temp
AS $$
DECLARE
    positions CONSTANT text := '(location|stmt_len) -?[0-9]+';
BEGIN
    RETURN hashtextextended(CASE class
        WHEN 'pg_rewrite'::regclass
        THEN (SELECT regexp_replace(r.ev_action, positions, '', 'g') FROM pg_rewrite r WHERE r.oid = id)
        ELSE (SELECT concat(f.prosrc, regexp_replace(concat(f.prosqlbody, f.proargdefaults), positions, '', 'g'), f.proconfig)
                FROM pg_proc f WHERE f.oid = id) END, 0);
END
$$;

-- Returns {name: {"version", "text"}} for the views and functions that a query may use. Only a redefinition changes both
-- hashes: a restore keeps the text, and renaming a view's table keeps the version.
--
-- locks   ACCESS SHARE on the tables of those views and functions, until it returns.
CREATE FUNCTION outbox.query_code(definition jsonb) RETURNS jsonb
    LANGUAGE plpgsql
    SET search_path = pg_catalog, pg_temp
    -- As in outbox.run_query.
    SET lock_timeout = '250ms'
    SET timezone = 'UTC' SET datestyle = 'ISO, MDY' SET intervalstyle = 'iso_8601' SET extra_float_digits = 1
    SET bytea_output = 'hex' SET quote_all_identifiers = off
AS $$
DECLARE
    code jsonb;
BEGIN
    SELECT jsonb_object_agg(c.name, jsonb_build_object('version', outbox.code_version(u.class, u.id),
                                                       'text', outbox.query_hash(c.text)))
      INTO code
      FROM outbox.query_objects(definition) u
     CROSS JOIN LATERAL (
           SELECT r.ev_class::regclass::text, pg_get_viewdef(r.ev_class)
             FROM pg_rewrite r WHERE (r.tableoid, r.oid) = (u.class, u.id)
            UNION ALL
           SELECT f.oid::regprocedure::text, coalesce(pg_get_function_sqlbody(f.oid), f.prosrc)
             FROM pg_proc f WHERE (f.tableoid, f.oid) = (u.class, u.id)
           OFFSET 0) AS c (name, text);
    RAISE SQLSTATE 'OBRLB';
EXCEPTION WHEN SQLSTATE 'OBRLB' THEN
    RETURN coalesce(code, '{}');
END
$$;

-- Starts a comparison if the fingerprint has changed, and returns the capture's current row. A redefined view or
-- function counts as a changed query. The caller holds the refresh lock.
CREATE FUNCTION outbox.follow_migrations(own outbox.query_capture) RETURNS outbox.query_capture
    LANGUAGE plpgsql
    SET search_path = pg_catalog, pg_temp
AS $$
#variable_conflict use_variable
DECLARE
    fingerprint CONSTANT numeric[] := outbox.query_fingerprint(own.definition);
    code jsonb;
    is_redefined boolean;
BEGIN
    IF own.name IS NULL OR own.fingerprint = fingerprint THEN
        RETURN own;
    END IF;
    code := CASE WHEN own.definition ->> 'tenant' IS NULL THEN '{}' ELSE outbox.query_code(own.definition) END;
    is_redefined := EXISTS (SELECT FROM jsonb_each(code) e
                             WHERE e.value -> 'version' <> own.code -> e.key -> 'version'
                               AND e.value -> 'text' <> own.code -> e.key -> 'text');
    PERFORM outbox.request_comparison(own.name, 'prune')
      WHERE is_redefined AND NOT own.is_held AND outbox.is_comparing(own.name);
    -- A source that has lost its triggers may be in the middle of a rebuild. Restoring them starts a comparison.
    -- Any other table may be in the middle of a reload too, and nothing would report the return of its rows.
    IF own.fingerprint IS NOT NULL AND own.fingerprint[1:2] <> fingerprint[1:2]
       AND NOT EXISTS (SELECT FROM outbox.query_triggers(own.name, own.definition) g
                        WHERE g.is_for_rows AND NOT g.is_present) THEN
        PERFORM outbox.request_comparison(own.name, 'compare');
        PERFORM outbox.request_comparison(own.name, 'prune')
          WHERE (own.is_held OR is_redefined) AND own.fingerprint[1] <> fingerprint[1];
    END IF;
    -- A dropped view keeps its entry, because a later transaction may create it again.
    UPDATE outbox.query_capture c
       SET fingerprint = fingerprint, code = c.code || code, is_held = c.is_held OR is_redefined
     WHERE c.name = own.name
    RETURNING c.* INTO own;
    RETURN own;
END
$$;

-- Fails a batch that overlapped a migration. A function locks its tables only after the query has taken its snapshot,
-- to which a rewritten table looks empty.
CREATE FUNCTION outbox.check_no_migration(own outbox.query_capture) RETURNS void
    LANGUAGE plpgsql
    SET search_path = pg_catalog, pg_temp
AS $$
BEGIN
    IF own.fingerprint <> outbox.query_fingerprint(own.definition) THEN
        RAISE EXCEPTION 'a migration ran during the query' USING ERRCODE = 'object_in_use';
    END IF;
END
$$;

-- Returns the captures whose fingerprint has changed. Any batch of such a capture handles the change.
--
-- locks   none.
CREATE FUNCTION outbox.migrated_captures() RETURNS TABLE (name text)
    LANGUAGE plpgsql STABLE
    SECURITY DEFINER
    SET search_path = pg_catalog, pg_temp
AS $$
BEGIN
    RETURN QUERY
    SELECT c.name
      FROM outbox.query_capture c
     WHERE c.removed_at IS NULL AND c.fingerprint IS DISTINCT FROM outbox.query_fingerprint(c.definition);
END
$$;

-- Returns whether `definition` only adapts a capture to renamed tables or columns: the earlier query uses a name that
-- is gone, and the new query differs from it only in names, and has the same columns.
CREATE FUNCTION outbox.is_rename(earlier outbox.query_capture, definition jsonb) RETURNS boolean
    LANGUAGE plpgsql
    SET search_path = pg_catalog, pg_temp
AS $$
BEGIN
    IF (SELECT count(DISTINCT (d -> 'columns', d -> 'key', d -> 'tenant', d -> 'as_text', ARRAY(
                   -- The query's literals, operators, function names and reserved words.
                   SELECT m[1]
                     FROM regexp_matches(d ->> 'query', $r$'[^']*'|"[^"]*"|[\w$]+\(?|[^\s.]$r$, 'g') m
                    WHERE m[1] !~ $r$^("|[[:alpha:]_][\w$]*$)$r$
                       OR lower(m[1]) IN (SELECT k.word FROM pg_get_keywords() k
                                           WHERE k.catcode IN ('R', 'T') AND k.word <> 'as'))))
          FROM unnest(ARRAY[earlier.definition, definition]) d) = 1 THEN
        PERFORM outbox.call_query_reader(earlier, '{"keys": []}', false);
    END IF;
    RETURN false;
EXCEPTION
    WHEN undefined_table OR undefined_column THEN
        RETURN true;
    WHEN lock_not_available THEN
        RAISE;
    WHEN OTHERS THEN
        RETURN false;
END
$$;
