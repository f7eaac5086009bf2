-- The oracle's own record of tenants. Each row commits with what it records, so a crash keeps both or neither.

-- `path` is the endpoint's idempotency key, and the first part of its URL's path.
CREATE TABLE chaos.endpoint (name text PRIMARY KEY, path text NOT NULL, tenant text NOT NULL);

-- `endpoints` has the tenant's endpoints as the snapshot of the event's INSERT saw them.
CREATE TABLE chaos.event (key text PRIMARY KEY, tenant text NOT NULL, topic text NOT NULL, endpoints json NOT NULL);

CREATE TABLE chaos.endpoint_change (kind text NOT NULL);
