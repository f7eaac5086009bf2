-- Tables for the tenant oracle. Each row commits with the change that it records, so a crash keeps both or neither.

-- `path` is the endpoint's idempotency key, and the first part of its URL's path.
CREATE TABLE chaos.endpoint (name text PRIMARY KEY, path text NOT NULL, tenant text NOT NULL);

-- `endpoints` contains the tenant's endpoints as seen by the snapshot of the event's INSERT.
CREATE TABLE chaos.event (key text PRIMARY KEY, tenant text NOT NULL, topic text NOT NULL, endpoints json NOT NULL);

CREATE TABLE chaos.endpoint_change (kind text NOT NULL);

-- An endpoint's description begins with the revision of its URL.
CREATE FUNCTION chaos.revision(description text) RETURNS integer RETURN split_part(description, ' ', 1)::integer;

-- Endpoint names are normally random, and only collide if one database was copied from another. Here the name is
-- derived from the path, so that the test detects a replica that confuses endpoints of different databases.
DO $$
DECLARE
    definition text := pg_get_functiondef('outbox.add_endpoint'::regproc);
BEGIN
    ASSERT definition LIKE '%gen_random_uuid()%';
    EXECUTE replace(definition, 'gen_random_uuid()', 'md5(idempotency_key)::uuid');
END
$$;
