-- Lists the relay's objects that the outbox owner does not own, each with an ALTER statement that transfers it. Mixed
-- ownership breaks SECURITY DEFINER functions, which have no privileges on another role's tables.
--
-- Run set_owner_setting.sql first. The setting `outbox.objects` lists the relay's objects, separated by semicolons.
-- Forwarder functions (create_forwarder.sql) are included only if they are SECURITY INVOKER. An object in
-- outbox_capture, or the schema outbox_query, is included only if `relay migrate` could have given it its current
-- owner, because an untrusted user may have created that schema first.
--
--   relation    the name of a table or sequence; null for other objects
--   permitted   whether this user has the privileges of the object's current owner
--
-- locks   none: reads the catalog only, and needs no privilege.
-- order   the schema first, since a new owner must be allowed to create objects in it; then by statement.
WITH outbox AS (
    SELECT n.oid AS schema, pg_catalog.string_to_array(pg_catalog.current_setting('outbox.objects', true), ';') AS objects,
           r.oid AS owner
      FROM pg_catalog.pg_namespace n
      JOIN pg_catalog.pg_roles r ON r.rolname = pg_catalog.current_setting('outbox.owner', true)
     WHERE n.nspname = 'outbox'
),
object (schema, class, id, owner, relation) AS (
    SELECT c.relnamespace, c.tableoid, c.oid, c.relowner, c.relname
      FROM outbox o
      JOIN pg_catalog.pg_class c
        ON c.relnamespace = o.schema AND c.relname = ANY (o.objects)
           OR c.relnamespace = pg_catalog.to_regnamespace('outbox_capture') AND c.relname IN ('event', 'last_id')
     -- Indexes and identity sequences change owner together with their tables.
     WHERE c.relowner <> o.owner AND c.relkind IN ('r', 'S', 'c') AND c.relname !~ '_id_seq$'
     UNION ALL
    SELECT p.pronamespace, p.tableoid, p.oid, p.proowner, NULL
      FROM outbox o
      JOIN pg_catalog.pg_proc p ON p.pronamespace IN (o.schema, pg_catalog.to_regnamespace('outbox_capture'))
     WHERE p.proowner <> o.owner
       AND CASE WHEN p.pronamespace <> o.schema
                THEN p.proname IN ('read', 'write', 'judge', 'never', 'definition', 'truncated')
                     OR p.proname ~ '^note_[0-9a-f]{16}_[0-9a-f]{16}$'
                WHEN p.proname ~ '^enqueue_ordered_before_[0-9]{4}$' THEN NOT p.prosecdef
                ELSE pg_catalog.concat('outbox.', p.proname, '(',
                                       pg_catalog.replace(pg_catalog.oidvectortypes(p.proargtypes), ', ', ','), ')')
                     = ANY (o.objects)
           END
     UNION ALL
    SELECT t.typnamespace, t.tableoid, t.oid, t.typowner, NULL
      FROM outbox o
      JOIN pg_catalog.pg_type t
        ON t.typnamespace = o.schema AND t.typname IN ('permitted_timer', 'owned_table') AND t.typowner <> o.owner
     UNION ALL
    SELECT n.oid, n.tableoid, n.oid, n.nspowner, NULL
      FROM outbox o
      JOIN pg_catalog.pg_namespace n ON n.nspname IN ('outbox_capture', 'outbox_query') AND n.nspowner <> o.owner
)
SELECT pg_catalog.concat('ALTER ', pg_catalog.upper(pg_catalog.replace(i.type, 'composite ', '')), ' ', i.identity,
                         ' OWNER TO ', o.owner::pg_catalog.regrole) AS statement,
       x.relation::text AS relation, pg_catalog.pg_has_role(x.owner, 'USAGE') AS permitted
  FROM outbox o
 CROSS JOIN object x
 CROSS JOIN pg_catalog.pg_identify_object(x.class, x.id, 0) i
 WHERE x.schema = o.schema OR pg_catalog.pg_has_role(x.owner, o.owner, 'USAGE')
    OR x.owner = (SELECT p.proowner FROM pg_catalog.pg_proc p
                   WHERE p.pronamespace = o.schema AND p.proname = 'prepare_capture' AND p.pronargs = 0)
 ORDER BY i.type <> 'schema', 1
