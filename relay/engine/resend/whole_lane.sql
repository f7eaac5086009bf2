-- The columns of a lane `l` that make finished_in_lane.sql read to the end of the lane `s` (destination, entity_key),
-- and the position that lacks_later_job.sql needs. This file is a fragment.
9223372036854775807 AS last_position, NULL::bigint AS cap, false AS only_subscribed,
coalesce((SELECT p.deleted_id
            FROM outbox.pruned_lane p
           WHERE p.entity_hash = hashtextextended(s.entity_key, 0) AND p.destination = s.destination), 0)
AS deleted_position
