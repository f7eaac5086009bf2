-- Uses the history table to find jobs that were discarded by a rule that did not apply to them. The destinations in the
-- parameter `ruled` have the discard rules defined in rules.py.
WITH job AS NOT MATERIALIZED (
    SELECT h.job_id, h.position, h.destination, h.entity_key, h.topic, h.xid, h.seen, h.since,
           h.wanted IS NOT FALSE AS passes, h.destination = ANY (%(ruled)s) AS ruled,
           least(h.expires_at, 'infinity',
                 CASE WHEN h.destination = ANY (%(ruled)s) THEN h.since + %(max_age_s)s * interval '1 s' END) AS ends_at
      FROM chaos.history h
     WHERE h.was IS NULL
)
SELECT j.job_id, j.destination, d.discard_reason
  FROM chaos.history d
  JOIN job j ON j.job_id = d.job_id
 WHERE d.discard_reason NOT IN ('endpoint deleted', 'no subscriber')
   AND (-- An operator had replayed or redriven the job, which exempts it from discard rules.
        EXISTS (SELECT FROM chaos.history r
                 WHERE r.job_id = d.job_id AND r.was IN ('dead', 'done', 'discarded') AND r.at < d.at)
        OR CASE d.discard_reason
               WHEN 'expired' THEN j.ends_at <= d.at
               WHEN 'filtered' THEN j.ruled AND NOT j.passes
               WHEN 'superseded' THEN j.ruled AND j.topic = 'state' AND EXISTS (
                   SELECT
                     FROM job n
                    WHERE n.job_id = d.superseded_by AND n.position > j.position
                      AND (n.destination, n.entity_key, n.topic) = (j.destination, j.entity_key, j.topic)
                      AND n.passes AND n.since <= d.at AND n.ends_at >= j.ends_at
                      -- The superseding job was still waiting or running.
                      AND (SELECT s.holds_lane AND s.status <> 'dead'
                             FROM chaos.history s
                            WHERE s.job_id = n.job_id AND (s.xid = d.xid OR pg_visible_in_snapshot(s.xid, d.seen))
                            ORDER BY s.at DESC
                            LIMIT 1)
                      -- No unsent job with another topic was committed in order between the two jobs.
                      AND NOT EXISTS (
                          SELECT
                            FROM job m
                           WHERE (m.destination, m.entity_key) = (j.destination, j.entity_key)
                             AND m.position > j.position AND m.position < n.position AND m.topic <> j.topic
                             AND (m.xid = n.xid OR pg_visible_in_snapshot(m.xid, n.seen))
                             AND m.passes AND m.ends_at > d.at
                             AND NOT EXISTS (SELECT FROM chaos.history e
                                              WHERE e.job_id = m.job_id AND NOT e.holds_lane AND e.at < d.at)))
           END IS NOT TRUE)
