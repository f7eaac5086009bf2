-- The columns that finished_in_lane.sql returns for the job `k`. This file is a fragment.
k.id, outbox.position_of(k) AS position, k.destination, k.topic, k.routed, k.redrive, k.created_at, k.finished_at,
k.status <> 'discarded' AND num_nonnulls(k.payload, k.body) > 0 AS can_be_sent
