-- Whether the connected role has the privileges of outbox_relay, and those of outbox_reader. Either may not exist.
--
-- locks   none.
SELECT EXISTS (SELECT FROM pg_roles r WHERE r.rolname = 'outbox_relay' AND pg_has_role(r.oid, 'USAGE')) AS relay,
       EXISTS (SELECT FROM pg_roles r WHERE r.rolname = 'outbox_reader' AND pg_has_role(r.oid, 'USAGE')) AS reader
