-- Adds an endpoint with only the origin of its URL. endpoint_seal.sql writes its credentials in the same transaction.
--
-- locks   the tenant's key in outbox.mutex, which only other additions wait for.
-- index   endpoint_slot.
SELECT outbox.add_endpoint(
           tenant => %(tenant)s::text, url => %(origin)s::text, topics => %(topics)s::text[],
           description => %(description)s::text, filter => %(filter)s::text::json, on_dead => %(on_dead)s::text,
           idempotency_key => %(idempotency_key)s::text, actor => %(actor)s::text, why => %(why)s::text) AS name
