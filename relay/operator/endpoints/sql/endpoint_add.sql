-- Adds an endpoint, storing only the origin of its URL. endpoint_seal.sql then writes the encrypted credentials in the
-- same transaction.
--
-- locks   the tenant's key in outbox.mutex, which blocks only other transactions that add an endpoint.
-- index   endpoint_slot.
SELECT outbox.add_endpoint(
           tenant => %(tenant)s::text, url => %(origin)s::text, topics => %(topics)s::text[],
           description => %(description)s::text, filter => %(filter)s::text::json, on_dead => %(on_dead)s::text,
           idempotency_key => %(idempotency_key)s::text, actor => %(actor)s::text, why => %(why)s::text) AS name
