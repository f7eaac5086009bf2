-- Repeats a claim's check of the settings, for jobs that have waited since: whether each destination is paused, and an
-- endpoint's version as in started_job.sql. Returns one row for each position in the arrays.
--
-- locks   None.
-- index   destination_pkey, endpoint_pkey and topic_pkey.
-- order   None.
SELECT h.ordinal,
       (SELECT d.paused_at FROM outbox.destination d WHERE d.name = h.destination) IS NOT NULL AS is_paused,
       CASE WHEN starts_with(h.destination, 'ep.')
            THEN outbox.endpoint_version(h.destination, h.tenant, h.topic)
       END AS endpoint_version
  FROM unnest(%(destinations)s::text[], %(tenants)s::text[], %(topics)s::text[])
       WITH ORDINALITY AS h (destination, tenant, topic, ordinal)
