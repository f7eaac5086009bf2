-- Who may do what. docs/deploy/database.md says how to grant these roles to the users of applications and replicas.
--
-- This file shows the current schema for reading. The relay never applies it: `relay migrate` applies migrations/.
--
-- The owner of the schema owns every object. Each function sets its own search_path, so that a caller cannot replace
-- the operators and functions that it uses.
--
-- An installation with one login has none of the three roles and their grants. It has the empty table outbox.one_login
-- instead, so that no later migration grants anything to a stranger's roles of these names.

-- Roles belong to the cluster, so `relay migrate` creates only those that are missing.
CREATE ROLE outbox_producer NOLOGIN;
CREATE ROLE outbox_relay NOLOGIN;
CREATE ROLE outbox_reader NOLOGIN;

GRANT USAGE ON SCHEMA outbox TO outbox_producer, outbox_relay, outbox_reader;

-- By default, PostgreSQL lets everybody execute a function. A trigger fires without that privilege.
REVOKE EXECUTE ON ALL FUNCTIONS IN SCHEMA outbox FROM PUBLIC;


-- Everybody who writes a job

-- The trigger job_is_valid calls this function with the writer's own privileges. It reads only its arguments. The
-- two roles are named too, so that they keep working if an administrator revokes all functions from PUBLIC.
GRANT EXECUTE ON FUNCTION outbox.check_job TO PUBLIC, outbox_producer, outbox_relay;

-- The default of job.priority calls this one, likewise. It reads only a setting.
GRANT EXECUTE ON FUNCTION outbox.default_priority TO PUBLIC, outbox_producer;

-- Compatibility: only the relay's role needs these two, since the trigger runs as its owner. They reveal no secret.
GRANT EXECUTE ON FUNCTION outbox.is_event_topic TO PUBLIC, outbox_producer, outbox_relay;
GRANT SELECT ON SEQUENCE outbox.idle TO PUBLIC;


-- outbox_producer: applications
--
-- A producer inserts jobs and reads their ids. It cannot read a payload, or change or delete a job.

GRANT INSERT (topic, destination, entity_key, payload, body, content_type, headers, idempotency_key, run_at, priority,
              max_attempts, traceparent, tracestate, expires_at, tenant),
      SELECT (id)
   ON outbox.job TO outbox_producer;

-- ORMs name every column, and PostgreSQL demands the privilege even if the value is DEFAULT. insert.sql refuses any
-- other value in these columns. The grant must name columns, since a role with INSERT on the whole table may set them.
GRANT INSERT (id, status, holds_lane, redrive, attempts, claims, locked_until, finished_at, locked_by, created_at,
              scheduled_at, reported_at, discard_reason, superseded_by, revived, planned_at, failure_since, failure_kind,
              not_before)
   ON outbox.job TO outbox_producer;

GRANT EXECUTE ON FUNCTION outbox.enqueue_ordered, outbox.schedule, outbox.unschedule TO outbox_producer;

-- It captures the tables that it owns. Every role may list the captures, which the catalog shows to everybody anyway.
-- outbox.prepare_capture has the grants for the schema outbox_capture.
GRANT EXECUTE ON FUNCTION
    outbox.capture, outbox.stop_capture, outbox.skip_capture, outbox.prepare_capture, outbox.capture_snapshot,
    outbox.capture_example, outbox.capture_of_type, outbox.capture_subscribers
   TO outbox_producer;
GRANT EXECUTE ON FUNCTION
    outbox.captures, outbox.capture_definition, outbox.capture_key, outbox.capture_successor, outbox.capture_size_warning
   TO outbox_producer, outbox_relay, outbox_reader;
GRANT EXECUTE ON FUNCTION
    outbox.snapshot_lock, outbox.snapshot_save, outbox.snapshot_backlog, outbox.snapshot_step,
    outbox.capture_any_example
   TO outbox_producer;
GRANT EXECUTE ON FUNCTION outbox.capture_truncated_at TO outbox_producer, outbox_relay, outbox_reader;
GRANT EXECUTE ON FUNCTION outbox.capture_dismiss TO outbox_producer;


-- outbox_relay: replicas and operators
--
-- The role has no INSERT on outbox.job. It adds jobs only through functions that copy a job, fire a timer or
-- write an event.

GRANT SELECT,         UPDATE, DELETE ON outbox.job             TO outbox_relay;
GRANT SELECT, INSERT, UPDATE         ON outbox.destination     TO outbox_relay;
GRANT SELECT, INSERT, UPDATE         ON outbox.last_delivery   TO outbox_relay;
GRANT SELECT, INSERT, UPDATE         ON outbox.last_success    TO outbox_relay;
GRANT SELECT, INSERT,         DELETE ON outbox.routing_failure TO outbox_relay;
GRANT SELECT, INSERT, UPDATE, DELETE ON outbox.expiry          TO outbox_relay;
GRANT SELECT, INSERT, UPDATE, DELETE ON outbox.attempt         TO outbox_relay;
GRANT SELECT, INSERT,         DELETE ON outbox.orphan_queue    TO outbox_relay;
GRANT SELECT, INSERT, UPDATE         ON outbox.orphan_scan     TO outbox_relay;
GRANT SELECT, INSERT,         DELETE ON outbox.delivery        TO outbox_relay;
GRANT SELECT, INSERT, UPDATE         ON outbox.response        TO outbox_relay;
GRANT SELECT, INSERT                 ON outbox.operation       TO outbox_relay;
GRANT SELECT, INSERT, UPDATE, DELETE ON outbox.replica         TO outbox_relay;
GRANT SELECT, INSERT, UPDATE, DELETE ON outbox.visit           TO outbox_relay;
GRANT SELECT, INSERT, UPDATE         ON outbox.sample          TO outbox_relay;
GRANT SELECT, INSERT, UPDATE         ON outbox.backlog         TO outbox_relay;
GRANT SELECT, INSERT, UPDATE         ON outbox.incident_state  TO outbox_relay;
GRANT SELECT, INSERT, UPDATE, DELETE ON outbox.traffic         TO outbox_relay;
GRANT SELECT, INSERT, UPDATE         ON outbox.replay          TO outbox_relay;
GRANT SELECT, INSERT, UPDATE, DELETE ON outbox.replay_job      TO outbox_relay;
GRANT SELECT, INSERT, UPDATE, DELETE ON outbox.backfill        TO outbox_relay;
GRANT SELECT, INSERT,         DELETE ON outbox.backfill_job    TO outbox_relay;
GRANT SELECT, INSERT, UPDATE         ON outbox.mutex           TO outbox_relay;
GRANT SELECT,         UPDATE, DELETE ON outbox.timer           TO outbox_relay;
GRANT SELECT                         ON outbox.snapshot        TO outbox_relay;
GRANT SELECT                         ON outbox.truncation      TO outbox_relay;
GRANT SELECT                         ON outbox.migration       TO outbox_relay;

GRANT SELECT, UPDATE ON SEQUENCE outbox.idle TO outbox_relay;
-- `relay check` and a starting replica test that these sequences are not behind their tables.
GRANT SELECT ON SEQUENCE outbox.job_id_seq, outbox.operation_id_seq TO outbox_relay;

GRANT EXECUTE ON FUNCTION
    outbox.subscribers, outbox.route_unrouted, outbox.fire_timers, outbox.fire_due_timers,
    outbox.reserve_ids, outbox.copy_jobs, outbox.undo_backfill, outbox.copy_missing_jobs, outbox.move_jobs,
    outbox.write_event, outbox.longest_wait_s, outbox.needed_since, outbox.advance_ids, outbox.try_lock,
    outbox.failure_state, outbox.has_older_replica
   TO outbox_relay;

-- It adds and deletes endpoints only through the functions that applications use.
GRANT SELECT, INSERT, UPDATE         ON outbox.endpoint_setting TO outbox_relay;
GRANT SELECT, INSERT, UPDATE, DELETE ON outbox.topic            TO outbox_relay;
GRANT SELECT,         UPDATE         ON outbox.endpoint         TO outbox_relay;
GRANT SELECT, INSERT, UPDATE, DELETE ON outbox.endpoint_chore   TO outbox_relay;
GRANT SELECT, INSERT, UPDATE, DELETE ON outbox.tenant_allowance TO outbox_relay;
GRANT SELECT, INSERT, UPDATE, DELETE ON outbox.portal_session   TO outbox_relay;
GRANT SELECT, INSERT, UPDATE         ON outbox.erasure          TO outbox_relay;

GRANT EXECUTE ON FUNCTION
    outbox.add_endpoint, outbox.change_endpoint, outbox.delete_endpoint,
    outbox.endpoints_of, outbox.endpoints_since, outbox.endpoint_version, outbox.first_run_at, outbox.after_endpoints
   TO outbox_relay;


-- outbox_reader: support staff and autoscalers
--
-- The role reads every table, and so also the payloads, but not the credentials of endpoints.

GRANT SELECT ON ALL TABLES IN SCHEMA outbox TO outbox_reader;
REVOKE SELECT ON outbox.endpoint FROM outbox_reader;
GRANT SELECT (name, tenant, slot, idempotency_key, created_at, description, topics, filter, on_dead, origin, key_id,
              fault, state, state_since, state_by, state_why, missed_from, missed_until, version, changed, failures,
              failing_since, failing_why, failed_at, retry_at, failed_for_s, failing, probing, probe_at, collects_until,
              sifts_until, learned_at_once, learned_per_s, learned_at)
   ON outbox.endpoint TO outbox_reader;
GRANT EXECUTE ON FUNCTION outbox.longest_wait_s TO outbox_reader;

-- outbox.longest_wait_s calls this function with its caller's privileges.
GRANT EXECUTE ON FUNCTION outbox.after_endpoints TO PUBLIC, outbox_reader;
