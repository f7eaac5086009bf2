-- Writes an operator's action to the audit log. Runs in the same transaction as the action.
--
-- locks   none that block other sessions.
INSERT INTO outbox.operation (actor, verb, job_id, destination, detail)
VALUES (%(actor)s, %(verb)s, %(job_id)s, %(destination)s, %(detail)s)
