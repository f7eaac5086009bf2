-- Sets how long the following statements of this transaction wait for a lock. Returns the earlier value.
--
-- locks   none.
SELECT b.timeout AS earlier, set_config('lock_timeout', %(timeout)s::text, true) AS later
  FROM (SELECT current_setting('lock_timeout') AS timeout OFFSET 0) b
