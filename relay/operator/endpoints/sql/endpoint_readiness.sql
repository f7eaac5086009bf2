-- Returns what `relay sync` checks before it enables endpoints: the stored catalog's generation, and whether the
-- required indexes are valid. `enabled` is null if endpoints were never enabled.
--
-- locks   none.
-- index   endpoint_setting_pkey.
SELECT coalesce((SELECT s.generation FROM outbox.endpoint_setting s), 0) AS generation,
       (SELECT s.enabled FROM outbox.endpoint_setting s) AS enabled,
       (SELECT count(*) = 2
          FROM pg_index i
         WHERE i.indexrelid IN (to_regclass('outbox.job_tenant'), to_regclass('outbox.job_endpoint_due'))
           AND i.indisvalid) AS indexed
