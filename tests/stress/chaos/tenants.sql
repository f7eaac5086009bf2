-- The oracle's own record of tenants. Each row commits with what it records, so a crash keeps both or neither.

-- `path` is the endpoint's idempotency key, and the first part of its URL's path.
CREATE TABLE chaos.endpoint (name text PRIMARY KEY, path text NOT NULL, tenant text NOT NULL);

-- `endpoints` has the tenant's endpoints as the snapshot of the event's INSERT saw them.
CREATE TABLE chaos.event (key text PRIMARY KEY, tenant text NOT NULL, topic text NOT NULL, endpoints json NOT NULL);

CREATE TABLE chaos.endpoint_change (kind text NOT NULL);

-- An endpoint's description begins with the revision of its URL.
CREATE FUNCTION chaos.revision(description text) RETURNS integer RETURN split_part(description, ' ', 1)::integer;

-- Names of endpoints are random, and would be equal only in a database that began as a copy. Here the path decides the
-- name, so that a replica that takes one database's endpoint for another's is found out.
DO $$
DECLARE
    definition text := pg_get_functiondef('outbox.add_endpoint'::regproc);
BEGIN
    ASSERT definition LIKE '%gen_random_uuid()%';
    EXECUTE replace(definition, 'gen_random_uuid()', 'md5(idempotency_key)::uuid');
END
$$;
