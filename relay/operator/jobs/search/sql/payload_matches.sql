-- Returns the given jobs whose payload matches a JSON path. A predicate such as `$.a == 1` returns true or false; any
-- other path returns the values that it finds. A job matches if the first result is neither false nor null. Jobs with a
-- binary body cannot be searched, and are returned with `is_binary`.
--
-- jsonb rejects two escapes that json accepts: NUL and an unpaired surrogate. With `replace_escapes`, both become
-- U+FFFD. Escaped backslashes are rewritten first, so that every remaining backslash starts an escape. Surrogate pairs
-- are then hidden behind a capital U, which is not valid JSON, while the other escapes are replaced.
--
-- locks   none.
-- index   job_pkey. Each run of consecutive ids is one range scan, which reads far fewer pages than a lookup per id.
WITH runs AS (
    SELECT min(i.id) AS first, max(i.id) AS last
      FROM (SELECT id, id - row_number() OVER (ORDER BY id) AS run FROM unnest(%(ids)s::bigint[]) AS id) i
     GROUP BY i.run
)
SELECT j.id, j.is_binary
  FROM runs r
 CROSS JOIN LATERAL (
       SELECT k.id, k.payload, (octet_length(k.body) > 0) IS TRUE AS is_binary
         FROM outbox.job k
        WHERE k.id BETWEEN r.first AND r.last
       OFFSET 0
       ) j
 WHERE j.is_binary
    OR jsonb_path_query_first(
           CASE WHEN %(replace_escapes)s::boolean
                THEN replace(
                         regexp_replace(
                             regexp_replace(replace(j.payload::text, $$\\$$, $$\u005c$$),
                                            $$\\u(d[89ab]..)\\u(d[c-f]..)$$, $$\\U\1\\U\2$$, 'gi'),
                             $$\\u(?:0000|[dD][89a-fA-F]..)$$, $$\\ufffd$$, 'g'),
                         $$\U$$, $$\u$$)::jsonb
                ELSE j.payload::jsonb
           END,
           %(path)s::jsonpath, '{}', true) NOT IN ('false', 'null')
