-- Gives an overtaken job a new position instead of a new id, and ends support for replicas before release 1.22.0.
--
-- why:            the id that an INSERT returned could name no row after the commit; older replicas ignore positions
-- locks:          SHARE ROW EXCLUSIVE on outbox.job and outbox.replica, briefly
-- old replicas:   may run
-- oldest release: 1.22
-- transaction:    one
-- functions:      0144430f3b9f

-- A release does not start if it finds this flag on a migration that it does not know.
UPDATE outbox.migration SET old_replicas_may_run = false WHERE version = 91;

COMMENT ON TABLE outbox.renumbering IS 'Always empty. Its deferred triggers give overtaken jobs new positions.';
COMMENT ON FUNCTION outbox.move_jobs IS
    'Gives jobs of a destination new positions, in order with the copies of its backfill.';
