-- Changes an endpoint, with only the origin of its URL and with no header. If either changes, or the filter,
-- endpoint_seal.sql follows in the same transaction.
--
-- locks   the row, which the transaction has locked.
-- index   endpoint_pkey.
SELECT true AS changed
  FROM outbox.change_endpoint(
           tenant => %(tenant)s::text, name => %(name)s::text, url => %(origin)s::text, topics => %(topics)s::text[],
           description => %(description)s::text, headers => %(headers)s::jsonb, filter => %(filter)s::text::json,
           on_dead => %(on_dead)s::text, state => %(state)s::text, actor => %(actor)s::text, why => %(why)s::text)
