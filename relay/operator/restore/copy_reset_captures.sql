-- Clears the state that describes the changes and scans of query captures, after copy_truncate.sql has deleted those.
--
-- locks   the captures' rows.
UPDATE outbox.query_capture
   SET error = NULL, error_since = NULL, failed_at = NULL, is_held = false, retry_at = NULL, recorded_until = NULL
 WHERE true
