-- Ends support for replicas before release 1.21.0.
--
-- why:            only release 1.20.0 used the dropped objects
-- locks:          ACCESS EXCLUSIVE on outbox.replica, briefly
-- old replicas:   may run
-- oldest release: 1.21
-- transaction:    one
-- functions:      9587715f834b

-- squawk-ignore-file ban-drop-column, ban-drop-function

-- A release does not start if it finds this flag on a migration that it does not know.
UPDATE outbox.migration SET old_replicas_may_run = false WHERE version = 89;

DROP FUNCTION outbox.has_older_replica(text, interval);
ALTER TABLE outbox.replica DROP COLUMN knows_rules, DROP COLUMN knows_endpoints, DROP COLUMN knows_planned;
