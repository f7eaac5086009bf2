-- Whether finished_in_lane.sql returns the finished job `k`. A dead or discarded job must have been delivered before it
-- was resent. This file is a fragment.
CASE WHEN k.status = 'done' OR (SELECT true FROM \ir last_delivery.sql d)
     THEN NOT l.only_subscribed OR \ir is_subscribed.sql END
