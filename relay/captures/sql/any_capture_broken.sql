-- Included by other statements: whether any capture may be broken or failing (the findings capture_broken,
-- capture_stuck and capture_documents_unusable). Reads only the system catalog and the captures' own tables.
(EXISTS (SELECT
           FROM outbox.captures() c
          GROUP BY c.topic
         HAVING count(*) > 1 OR bool_or(c.missing <> '{}' OR NOT c.key_is_primary))
 OR EXISTS (SELECT FROM outbox.capture_records() r WHERE r.state IN ('disabled', 'replaced', 'lost'))
 OR EXISTS (SELECT
              FROM outbox.query_captures() q
             WHERE q.state IN ('disabled', 'lost') OR q.error IS NOT NULL OR q.problems > 0
                OR q.scans @> '[{"kind": "prune"}]'))
