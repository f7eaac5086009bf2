-- Updates an endpoint, passing only the origin of its URL and no header values. If the URL, headers or filter change,
-- endpoint_seal.sql must follow in the same transaction to write the encrypted credentials.
--
-- locks   the endpoint's row, which the caller has already locked.
-- index   endpoint_pkey.
SELECT true AS changed
  FROM outbox.change_endpoint(
           tenant => %(tenant)s::text, name => %(name)s::text, url => %(origin)s::text, topics => %(topics)s::text[],
           description => %(description)s::text, headers => %(headers)s::jsonb, filter => %(filter)s::text::json,
           on_dead => %(on_dead)s::text, state => %(state)s::text, actor => %(actor)s::text, why => %(why)s::text)
