-- Returns the endpoint settings stored by `relay sync`, or no row if endpoints were never enabled.
--
-- locks   none.
-- index   endpoint_setting_pkey.
SELECT s.enabled, s.max_per_tenant, s.insecure_http, s.collect_disabled_s FROM outbox.endpoint_setting s
