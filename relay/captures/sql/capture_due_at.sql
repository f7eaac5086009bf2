-- Included by other statements: when to do the work `w`, a row of outbox.capture_work. After a failure, the delay is a
-- quarter of the time that the work has been failing, up to `max_capture_retry_s`. All replicas share this backoff.
CASE WHEN w.failed_at <= clock_timestamp()
     THEN w.failed_at + least(greatest((w.failed_at - w.error_since) / 4, interval '0.25 s'),
                              %(max_capture_retry_s)s::float8 * interval '1 s')
     ELSE now()
END
