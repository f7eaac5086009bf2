-- Returns a text that changes with every change of the endpoint `name`, and with every resend to it.
--
-- locks   none.
-- index   endpoint_pkey; the endpoint's last entry in redrive_endpoint.
SELECT concat_ws(' ',
                 (SELECT e.version FROM outbox.endpoint e WHERE e.name = %(name)s::text),
                 (SELECT extract(epoch FROM r.redriven_at)
                    FROM outbox.redrive r
                   WHERE r.endpoint = %(name)s::text
                   ORDER BY r.redriven_at DESC
                   LIMIT 1)) AS revision
