-- The statements with which a query capture reads the application's tables. These functions run as the login that
-- applied the capture; see query_reader.sql.
--
-- `relay migrate` installs the functions from this file.
--
-- Values are passed as untyped literals, which PostgreSQL converts to the column's current type. A capture therefore
-- keeps working after ALTER COLUMN TYPE. A key's text is its JSON value without quotes, as in a table capture.

-- Runs a statement that selects one jsonb column, and returns the values. Raises program_limit_exceeded above 8 MiB or
-- about 100,000 rows, which bounds the memory of a refresh.
CREATE FUNCTION outbox.run_query(definition jsonb, statement text) RETURNS jsonb[]
    LANGUAGE plpgsql
    SET search_path = pg_catalog, pg_temp
    -- Raise an error instead of omitting the rows that a policy hides, which would delete their documents.
    SET row_security = off
    -- Shorter than deadlock_timeout, so that an application's migration is never the victim of a deadlock.
    SET lock_timeout = '250ms'
    -- The result must not depend on the replica's session.
    SET timezone = 'UTC' SET datestyle = 'ISO, MDY' SET intervalstyle = 'iso_8601' SET extra_float_digits = 1
    SET bytea_output = 'hex' SET lc_monetary = 'C' SET array_nulls = on SET transform_null_equals = off
    SET enable_seqscan = on SET enable_bitmapscan = on SET enable_sort = on SET plan_cache_mode = auto SET jit = off
AS $$
DECLARE
    item jsonb;
    items jsonb[] := '{}';
    bytes bigint := 0;
BEGIN
    -- Unless pg_temp is listed last, a temporary table of the replica's session could stand in for a source.
    PERFORM set_config('search_path', concat_ws(', ', nullif(definition ->> 'search_path', ''), 'pg_temp'), true);
    FOR item IN EXECUTE statement LOOP
        bytes := bytes + pg_catalog.pg_column_size(item) + 64;
        IF bytes > 8388608 THEN
            RAISE EXCEPTION 'the result exceeds 8 MiB' USING ERRCODE = 'program_limit_exceeded';
        END IF;
        items[pg_catalog.cardinality(items) + 1] := item;
    END LOOP;
    RETURN items;
END
$$;

-- Returns the query in parentheses. The line break ends a comment on the query's last line.
CREATE FUNCTION outbox.query_relation(definition jsonb) RETURNS text
    LANGUAGE plpgsql IMMUTABLE
    SET search_path = pg_catalog, pg_temp
AS $$
BEGIN
    RETURN '(' || regexp_replace(definition ->> 'query', '[;[:space:]]+$', '') || chr(10) || ')';
END
$$;

-- Converts texts to the type of a relation's column, and returns them as key texts. It omits nulls and the texts that
-- are invalid for that type, because no row can match them. The inner `coalesce` reduces a domain to its base type.
CREATE FUNCTION outbox.convert_query_values(definition jsonb, relation text, column_name text, texts text[])
    RETURNS text[]
    LANGUAGE plpgsql
    SET search_path = pg_catalog, pg_temp
AS $$
DECLARE
    half CONSTANT integer := cardinality(texts) / 2;
BEGIN
    RETURN ARRAY(SELECT unnest(outbox.run_query(definition, format(
        'SELECT pg_catalog.to_jsonb(pg_catalog.unnest(coalesce(%L, ARRAY(SELECT coalesce(r.%I, NULL) FROM %s r))))',
        array_remove(texts, NULL), column_name, relation))) #>> '{}');
EXCEPTION WHEN data_exception THEN
    -- A numeric 7.0 equals the integer 7, whose input syntax has no fraction.
    IF half = 0 AND texts[1] ~ '^-?[0-9]+[.]0+$' THEN
        RETURN outbox.convert_query_values(definition, relation, column_name, ARRAY[split_part(texts[1], '.', 1)]);
    ELSIF half = 0 THEN
        RETURN '{}';
    END IF;
    RETURN outbox.convert_query_values(definition, relation, column_name, texts[1:half])
           || outbox.convert_query_values(definition, relation, column_name, texts[half + 1:]);
END
$$;

-- Returns the keys that notes lead to, nearest first. Each note is [source, column, value]. A row that a link reaches
-- counts as changed, so its own links are followed in turn. `seen` ends cycles.
CREATE FUNCTION outbox.follow_query_links(definition jsonb, notes jsonb[]) RETURNS text[]
    LANGUAGE plpgsql
    SET search_path = pg_catalog, pg_temp
AS $$
DECLARE
    link record;
    onward text;
    keys text[] := '{}';
    seen jsonb[] := notes;
    reached jsonb[];
BEGIN
    WHILE notes <> '{}' LOOP
        reached := '{}';
        FOR link IN
            SELECT l.target, l.target_column, array_agg(DISTINCT n.note ->> 2) AS texts
              FROM unnest(notes) AS n (note)
              JOIN outbox.query_links(definition) l ON (l.source, l.column_name) = (n.note ->> 0, n.note ->> 1)
             GROUP BY l.target, l.target_column
        LOOP
            keys := keys || CASE WHEN link.target IS NULL THEN link.texts END;
            FOR onward IN
                SELECT DISTINCT l.column_name FROM outbox.query_links(definition) l WHERE l.source = link.target
            LOOP
                reached := reached || outbox.run_query(definition, format(
                    'SELECT DISTINCT pg_catalog.jsonb_build_array(%1$L, %2$L, t.%2$I) FROM %1$s t '
                    'WHERE t.%3$I = ANY (%4$L)',
                    link.target, onward, link.target_column,
                    outbox.convert_query_values(definition, link.target, link.target_column, link.texts)));
            END LOOP;
        END LOOP;
        notes := ARRAY(SELECT unnest(reached) EXCEPT SELECT unnest(seen));
        seen := seen || notes;
        IF cardinality(seen) > 100000 THEN
            RAISE EXCEPTION 'the changes affect too many rows' USING ERRCODE = 'program_limit_exceeded';
        END IF;
    END LOOP;
    RETURN keys;
END
$$;

-- Returns the query's rows that satisfy `condition`, as {"key", "tenant"} with a "payload" or a "problem". The payload
-- is the text that a table capture with the shape `row` would send.
CREATE FUNCTION outbox.read_documents(definition jsonb, condition text) RETURNS jsonb[]
    LANGUAGE plpgsql
    SET search_path = pg_catalog, pg_temp
AS $$
BEGIN
    -- Each OFFSET 0 keeps its subquery's expressions from being evaluated more than once.
    RETURN outbox.run_query(definition, format($read$
        SELECT pg_catalog.jsonb_build_object(
                   'key', r.key, 'tenant', r.tenant,
                   'payload', CASE WHEN (r.event).fault IS NOT TRUE THEN (r.event).payload::pg_catalog.text END,
                   'problem', CASE
                       WHEN (r.event).fault IS NOT TRUE THEN NULL
                       WHEN r.key IS NULL THEN 'the key is null'
                       WHEN (r.event).payload ->> 'omitted' = 'true' THEN (r.event).payload ->> 'omitted_because'
                       ELSE 'the tenant must have 1 to 255 bytes' END)
          FROM (SELECT pg_catalog.to_jsonb(d.%1$I) #>> '{}' AS key, pg_catalog.to_jsonb(%6$s) #>> '{}' AS tenant,
                       (outbox_capture.read('created', d.*, d.*, NULL, ARRAY[%1$L], NULL, NULL,
                                            %2$L, 'row', %3$L))[1] AS event
                  FROM (SELECT * FROM %4$s q WHERE %5$s OFFSET 0) d
                OFFSET 0) r$read$,
        definition ->> 'key', definition ->> 'tenant',
        (SELECT array_agg(e.name #>> '{}') FROM jsonb_path_query(definition, '$.as_text[*] ? (@ != null)') AS e (name)),
        outbox.query_relation(definition), condition,
        coalesce('d.' || quote_ident(definition ->> 'tenant'), 'NULL::boolean')));
END
$$;

-- Returns the documents with these keys, and {"key"} for each spelling of the keys, so that the caller can tell which
-- documents are gone. Equal values can have different spellings, as with numeric or citext.
CREATE FUNCTION outbox.read_documents_by_key(definition jsonb, keys text[]) RETURNS jsonb[]
    LANGUAGE plpgsql
    SET search_path = pg_catalog, pg_temp
AS $$
DECLARE
    key CONSTANT text := definition ->> 'key';
    origin CONSTANT jsonb := definition -> 'key_origin';
    valid CONSTANT text[] := outbox.convert_query_values(definition, outbox.query_relation(definition), key, keys);
    documents jsonb[] := outbox.read_documents(definition, format('q.%I = ANY (%L)', key, valid));
    absent CONSTANT text[] := ARRAY(SELECT unnest(valid) EXCEPT SELECT unnest(documents) ->> 'key');
BEGIN
    IF array_position(keys, NULL) IS NOT NULL THEN
        documents := documents || outbox.read_documents(definition, format('q.%I IS NULL', key));
    END IF;
    IF absent <> '{}' AND origin ->> 0 IS NOT NULL THEN
        documents := documents || outbox.run_query(definition, format(
            'SELECT DISTINCT pg_catalog.jsonb_build_object(''key'', t.%3$I) FROM %1$I.%2$I t WHERE t.%3$I = ANY (%4$L)',
            origin ->> 0, origin ->> 1, origin ->> 2, absent));
    END IF;
    RETURN documents || ARRAY(SELECT jsonb_build_object('key', unnest(absent)));
END
$$;

-- Returns {"keys", "after", "type"}: the next keys that may have a document, and the position to continue from. The
-- list starts over if the key's type, and therefore its order, has changed. Reading the key's own table keeps a batch
-- short if the query rejects most rows, and is not affected by a row that makes the query fail.
CREATE FUNCTION outbox.list_query_keys(definition jsonb, previous jsonb, max_keys integer) RETURNS jsonb
    LANGUAGE plpgsql
    SET search_path = pg_catalog, pg_temp
AS $$
DECLARE
    relation CONSTANT text := coalesce(
        quote_ident(definition #>> '{key_origin,0}') || '.' || quote_ident(definition #>> '{key_origin,1}'),
        outbox.query_relation(definition));
    key CONSTANT text := coalesce(definition #>> '{key_origin,2}', definition ->> 'key');
    key_type CONSTANT jsonb := (outbox.run_query(definition, format(
        'SELECT pg_catalog.to_jsonb(pg_catalog.pg_typeof((SELECT r.%I FROM %s r LIMIT 0)))', key, relation)))[1];
    keys jsonb;
BEGIN
    keys := to_jsonb(outbox.run_query(definition, format(
        'SELECT pg_catalog.to_jsonb(k.key) FROM (SELECT DISTINCT r.%1$I AS key FROM %2$s r WHERE r.%1$I %3$s '
        'ORDER BY 1 LIMIT %4$s) k',
        key, relation,
        CASE WHEN previous -> 'type' = key_type THEN format('> %L', previous ->> 'after') ELSE 'IS NOT NULL' END,
        max_keys)));
    RETURN jsonb_build_object('keys', keys, 'after', keys ->> -1, 'type', key_type);
END
$$;

-- The entry point of every reader. A request has `notes` to follow, `keys` to read, or a `limit` of keys to list.
-- With `only_tenant`, the planner omits the documents' other columns, which may be slow or fail.
CREATE FUNCTION outbox.read_query(definition jsonb, request jsonb) RETURNS jsonb
    LANGUAGE plpgsql
    SET search_path = pg_catalog, pg_temp
AS $$
BEGIN
    IF request ? 'only_tenant' THEN
        definition := definition || jsonb_build_object('query', format(
            'SELECT %s FROM %s q',
            concat_ws(', ', quote_ident(definition ->> 'key'),
                      quote_ident(nullif(definition ->> 'tenant', definition ->> 'key'))),
            outbox.query_relation(definition)));
    END IF;
    IF request ? 'notes' THEN
        RETURN to_jsonb(outbox.follow_query_links(definition, ARRAY(SELECT jsonb_array_elements(request -> 'notes'))));
    ELSIF request ? 'keys' THEN
        RETURN to_jsonb(outbox.read_documents_by_key(
            definition, ARRAY(SELECT jsonb_array_elements_text(request -> 'keys'))));
    END IF;
    RETURN outbox.list_query_keys(definition, request -> 'previous', (request -> 'limit')::integer);
END
$$;

-- Returns the document with this key, or else any document, or no row. The definition need not be applied, but the
-- schema outbox_capture must exist. The query runs as the caller, who should use a read-only transaction.
CREATE FUNCTION outbox.query_example(definition jsonb, wanted_key text DEFAULT NULL)
    RETURNS TABLE (key text, tenant text, payload json, problem text)
    LANGUAGE plpgsql
    SET search_path = pg_catalog, pg_temp
AS $$
BEGIN
    RETURN QUERY
    SELECT d.item ->> 'key', d.item ->> 'tenant', (d.item ->> 'payload')::json, d.item ->> 'problem'
      FROM unnest(outbox.read_documents(definition, CASE WHEN wanted_key IS NULL THEN 'true'
                  ELSE format('q.%I = %L', definition ->> 'key', wanted_key) END || ' LIMIT 1')) AS d (item);
END
$$;
