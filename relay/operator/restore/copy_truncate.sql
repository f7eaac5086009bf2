-- Empties all outbox tables except the migration history, the audit log, the strict mode and the records of captures,
-- whose triggers stay. Requires the table owner; the replicas' role lacks the privilege.
--
-- Unlike DELETE, TRUNCATE takes constant time and leaves no old row versions in the table files. The sequences are not
-- reset, so ids are never reused.
--
-- locks   ACCESS EXCLUSIVE on these tables, outbox.job first for the reason in lock_tables.sql.
TRUNCATE outbox.job, outbox.attempt, outbox.delivery, outbox.expiry, outbox.routing_failure, outbox.timer,
         outbox.replay, outbox.replay_job, outbox.backfill, outbox.backfill_job, outbox.snapshot, outbox.truncation,
         outbox.endpoint, outbox.endpoint_chore, outbox.erasure, outbox.tenant_allowance, outbox.portal_session,
         outbox.destination, outbox.topic, outbox.endpoint_setting, outbox.incident_state, outbox.service_retention,
         outbox.membership, outbox.shared_pause,
         outbox.sync_state, outbox.unlisted_topic, outbox.parked_job,
         outbox.replica, outbox.visit, outbox.mutex, outbox.sample, outbox.backlog, outbox.traffic,
         outbox.last_delivery, outbox.last_success, outbox.response, outbox.orphan_queue, outbox.orphan_scan,
         outbox.pruned_history, outbox.pruned_delivery, outbox.pruned_lane, outbox.routed_copy,
         outbox.redrive, outbox.resend_position, outbox.registration, outbox.backfill_erasure,
         outbox.changed_position, outbox.lane_start, outbox.capture_note, outbox.capture_document, outbox.capture_scan
