-- Serializes concurrent `relay sync` runs. The routing trigger and pauses do not wait for this lock.
--
-- locks   SHARE UPDATE EXCLUSIVE on outbox.destination, which conflicts only with itself here.
LOCK TABLE outbox.destination IN SHARE UPDATE EXCLUSIVE MODE
