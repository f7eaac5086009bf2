-- Restores the endpoint settings and the topic catalog that `relay sync` wrote, in case a test deleted them.
--
-- locks   the new rows.
-- index   endpoint_setting_pkey; topic_pkey.
WITH setting AS (
    INSERT INTO outbox.endpoint_setting (enabled, max_per_tenant, insecure_http, generation)
    VALUES (true, %(max_per_tenant)s, true, 0)
        ON CONFLICT DO NOTHING
)
INSERT INTO outbox.topic (name, description, patterns, routed)
SELECT t.name, '', t.patterns, true FROM jsonb_to_recordset(%(topics)s) AS t (name text, patterns text[])
    ON CONFLICT DO NOTHING
