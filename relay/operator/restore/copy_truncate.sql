-- Empties every table except the migrations and the audit log. Only their owner may, and no replica's role.
--
-- Unlike DELETE, it takes the same time for any number of rows, and leaves no old versions of them in the tables'
-- files. The sequences stay, so no id is used again.
--
-- locks   ACCESS EXCLUSIVE on these tables, outbox.job first for the reason in lock_tables.sql.
TRUNCATE outbox.job, outbox.attempt, outbox.delivery, outbox.expiry, outbox.routing_failure, outbox.timer,
         outbox.replay, outbox.replay_job, outbox.backfill, outbox.backfill_job, outbox.snapshot, outbox.truncation,
         outbox.endpoint, outbox.endpoint_chore, outbox.erasure, outbox.tenant_allowance, outbox.portal_session,
         outbox.destination, outbox.topic, outbox.endpoint_setting, outbox.incident_state,
         outbox.replica, outbox.visit, outbox.mutex, outbox.sample, outbox.backlog, outbox.traffic, outbox.last_delivery,
         outbox.last_success, outbox.response, outbox.orphan_queue, outbox.orphan_scan
