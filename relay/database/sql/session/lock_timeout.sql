-- Sets lock_timeout for the rest of the transaction, and returns its previous value.
--
-- locks   none.
SELECT b.timeout AS earlier, set_config('lock_timeout', %(timeout)s::text, true) AS later
  FROM (SELECT current_setting('lock_timeout') AS timeout OFFSET 0) b
