-- Returns whether more than `batch_size` attempts have failed, or more than `batch_size` jobs have finished, since
-- `since`. If so, tail.sql cannot return them all.
--
-- locks   none.
-- index   attempt_failed_at, job_finished.
-- order   none.
SELECT (SELECT a.failed_at
          FROM outbox.attempt a
         WHERE a.failed_at >= %(since)s::timestamptz
         ORDER BY a.failed_at DESC
        OFFSET %(batch_size)s LIMIT 1) IS NOT NULL
       OR (SELECT j.finished_at
             FROM outbox.job j
            WHERE j.status IN ('done', 'discarded') AND j.finished_at >= %(since)s::timestamptz
            ORDER BY j.finished_at DESC
           OFFSET %(batch_size)s LIMIT 1) IS NOT NULL
