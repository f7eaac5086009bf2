-- Whether a later delivered job than the finished job `k` of the lane `l` (destination, deleted_position) may be
-- missing. That job was deleted or erased, or `k` was resent before outbox.pruned_lane covered its destination. This
-- file is a fragment.
(k.position < l.deleted_position
 OR (k.redrive AND coalesce((SELECT d.delivered_at FROM outbox.delivery d WHERE d.job_id = k.id
                              ORDER BY d.delivered_at LIMIT 1),
                            k.created_at) <= outbox.pruned_until(l.destination)))
