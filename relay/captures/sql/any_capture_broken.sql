-- Included by other statements: whether any capture may be broken (the finding capture_broken). Reads only the system
-- catalog.
EXISTS (SELECT
          FROM outbox.captures() c
         GROUP BY c.topic
        HAVING count(*) > 1
            OR bool_or(NOT c.enabled OR c.missing <> '{}' OR NOT c.key_is_primary
                       OR outbox.capture_successor(c.tbl) IS NOT NULL))
