-- Replaces the endpoint settings and the topic catalog, unless they were written with a higher `generation`. If
-- anything other than the generation changes, writes an audit entry and returns a row.
--
-- locks   the written rows. Run registry_lock.sql first, so that this statement's snapshot includes the previous
--         writer's changes. Producers read these rows without locking.
-- index   endpoint_setting_pkey; topic_pkey.
WITH generation_check AS MATERIALIZED (
    SELECT WHERE NOT EXISTS (SELECT FROM outbox.endpoint_setting s WHERE s.generation > %(generation)s::bigint)
),
configured AS MATERIALIZED (
    SELECT w.* FROM jsonb_to_recordset(%(topics)s) AS w (name text, description text, example text, patterns text[])
),
setting AS (
    INSERT INTO outbox.endpoint_setting (enabled, max_per_tenant, insecure_http, collect_disabled_s, generation)
    SELECT %(enabled)s::boolean, %(max_per_tenant)s::integer, %(insecure_http)s::boolean,
           %(collect_disabled_s)s::float8, %(generation)s::bigint
      FROM generation_check
        ON CONFLICT (latest) DO UPDATE
           SET enabled = excluded.enabled, max_per_tenant = excluded.max_per_tenant,
               insecure_http = excluded.insecure_http, collect_disabled_s = excluded.collect_disabled_s,
               generation = excluded.generation
    RETURNING enabled, max_per_tenant, insecure_http, collect_disabled_s
),
written AS (
    INSERT INTO outbox.topic AS t (name, description, example, patterns, routed)
    SELECT w.name, w.description, w.example::json, w.patterns, %(enabled)s::boolean FROM generation_check, configured w
        ON CONFLICT (name) DO UPDATE
           SET description = excluded.description, example = excluded.example, routed = excluded.routed
         WHERE (t.description, t.example::text, t.routed)
               IS DISTINCT FROM (excluded.description, excluded.example::text, excluded.routed)
    RETURNING t.name
),
removed AS (
    DELETE FROM outbox.topic t USING generation_check
     WHERE t.name NOT IN (SELECT w.name FROM configured w)
    RETURNING t.name
)
INSERT INTO outbox.operation (actor, verb, detail)
SELECT %(actor)s::text, 'catalogue',
       jsonb_build_object('enabled', s.enabled, 'generation', %(generation)s::bigint,
                          'written', ARRAY(SELECT w.name FROM written w ORDER BY 1),
                          'removed', ARRAY(SELECT r.name FROM removed r ORDER BY 1))
  FROM setting s
 WHERE EXISTS (SELECT FROM written) OR EXISTS (SELECT FROM removed)
    OR NOT EXISTS (SELECT
                     FROM outbox.endpoint_setting b
                    WHERE (b.enabled, b.max_per_tenant, b.insecure_http, b.collect_disabled_s)
                          = (s.enabled, s.max_per_tenant, s.insecure_http, s.collect_disabled_s))
RETURNING id
