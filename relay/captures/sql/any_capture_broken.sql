-- Included by other statements: whether any capture may be broken (the finding capture_broken). Reads only the system
-- catalog and outbox.capture_record.
(EXISTS (SELECT
           FROM outbox.captures() c
          GROUP BY c.topic
         HAVING count(*) > 1 OR bool_or(c.missing <> '{}' OR NOT c.key_is_primary))
 OR EXISTS (SELECT FROM outbox.capture_records() r WHERE r.state IN ('disabled', 'replaced', 'lost')))
