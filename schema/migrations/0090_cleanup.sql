-- Ends support for replicas before release 1.21.0, and moves state out of the audit log.
--
-- why:            only release 1.20.0 used the dropped objects; deleting audit log entries changed later decisions
-- locks:          ACCESS EXCLUSIVE on outbox.replica and outbox.endpoint_setting, and SHARE ROW EXCLUSIVE on
--                 outbox.job and outbox.operation, briefly
-- old replicas:   may run
-- oldest release: 1.21
-- transaction:    one
-- functions:      74fa048143d6

-- squawk-ignore-file ban-drop-column, ban-drop-function

-- A release does not start if it finds this flag on a migration that it does not know.
UPDATE outbox.migration SET old_replicas_may_run = false WHERE version = 89;

DROP FUNCTION outbox.has_older_replica(text, interval);
ALTER TABLE outbox.replica DROP COLUMN knows_rules, DROP COLUMN knows_endpoints, DROP COLUMN knows_planned;


-- State that was stored only in the audit log; see schema/operation_state.sql

CREATE TABLE outbox.redrive (
    job_id      bigint      NOT NULL,
    redriven_at timestamptz NOT NULL,
    endpoint    text,
    CONSTRAINT redrive_pkey PRIMARY KEY (job_id)
);
CREATE INDEX redrive_endpoint ON outbox.redrive (endpoint, redriven_at) WHERE endpoint IS NOT NULL;

CREATE TABLE outbox.resend_position (
    endpoint text        NOT NULL,
    fields   jsonb       NOT NULL,
    cursor   text        NOT NULL,
    saved_at timestamptz NOT NULL,
    CONSTRAINT resend_position_pkey PRIMARY KEY (endpoint)
);

CREATE TABLE outbox.registration (
    destination   text        NOT NULL,
    registered_at timestamptz NOT NULL,
    CONSTRAINT registration_pkey PRIMARY KEY (destination)
);

CREATE TABLE outbox.backfill_erasure (
    destination text   NOT NULL,
    job_id      bigint NOT NULL,
    CONSTRAINT backfill_erasure_pkey PRIMARY KEY (destination, job_id)
);

CREATE SEQUENCE outbox.log_deleted_at MINVALUE 0 START 0;

ALTER TABLE outbox.endpoint_setting ADD COLUMN topics_removed_at jsonb NOT NULL DEFAULT '{}';

COMMENT ON TABLE outbox.redrive IS 'When each job was last redriven or resent.';
COMMENT ON TABLE outbox.resend_position IS 'Where the unfinished portal resend of each endpoint continues.';
COMMENT ON TABLE outbox.registration IS 'When each destination was first registered.';
COMMENT ON TABLE outbox.backfill_erasure IS 'The jobs of a running backfill''s source or destination that were erased.';
COMMENT ON SEQUENCE outbox.log_deleted_at IS 'When audit log rows were last deleted, in microseconds since the epoch.';

GRANT SELECT ON outbox.redrive, outbox.resend_position, outbox.registration, outbox.backfill_erasure
   TO outbox_relay, outbox_reader;
GRANT SELECT ON SEQUENCE outbox.log_deleted_at TO outbox_relay, outbox_reader;
GRANT DELETE ON outbox.backfill_erasure TO outbox_relay;

CREATE FUNCTION outbox.store_operation_state() RETURNS trigger LANGUAGE plpgsql AS 'BEGIN END';
REVOKE EXECUTE ON FUNCTION outbox.store_operation_state FROM PUBLIC;

CREATE TRIGGER operation_store_state AFTER INSERT ON outbox.operation
    FOR EACH ROW
    WHEN (NEW.at >= now() AND NEW.verb IN ('redrive', 'erase', 'endpoint resend', 'stop resend', 'endpoint delete',
                                           'register', 'backfill', 'backfill abort', 'catalogue'))
    EXECUTE FUNCTION outbox.store_operation_state();

CREATE TRIGGER operation_store_deletion AFTER DELETE OR TRUNCATE ON outbox.operation
    FOR EACH STATEMENT
    EXECUTE FUNCTION outbox.store_operation_state();

CREATE OR REPLACE TRIGGER job_forget AFTER DELETE ON outbox.job
    FOR EACH ROW
    WHEN (OLD.redrive OR OLD.revived)
    EXECUTE FUNCTION outbox.delete_deliveries();

-- Producers are blocked while the existing state is copied, so each statement reads only a part of the log. JIT
-- compilation would take longer than the statements.
SET LOCAL jit = off;

-- Only unfinished jobs need the time of their redrive. The row with `job_id` 0 stands for all older redrives.
WITH newest AS MATERIALIZED (
    SELECT o.at, o.verb, o.job_id FROM outbox.operation o ORDER BY o.id DESC LIMIT 10000
)
INSERT INTO outbox.redrive (job_id, redriven_at)
SELECT n.job_id, max(n.at)
  FROM newest n
 WHERE n.verb = 'redrive' AND (SELECT j.finished_at IS NULL FROM outbox.job j WHERE j.id = n.job_id)
 GROUP BY n.job_id
 UNION ALL
SELECT 0, min(n.at) FROM newest n HAVING count(*) = 10000;

INSERT INTO outbox.resend_position (endpoint, fields, cursor, saved_at)
SELECT p.destination, p.detail -> 'range', p.detail ->> 'cursor', p.at
  FROM (SELECT DISTINCT ON (n.destination) n.*
          FROM (SELECT o.* FROM outbox.operation o ORDER BY o.id DESC LIMIT 100000) n
         WHERE n.verb IN ('endpoint resend', 'stop resend', 'endpoint delete')
         ORDER BY n.destination, n.id DESC) p
 WHERE p.detail ->> 'cursor' IS NOT NULL;

-- A registration is among a destination's first entries. If these contain none, it can only be later than they are, and
-- assuming an earlier time makes a merge more cautious. An aborted backfill has removed its destination.
INSERT INTO outbox.registration (destination, registered_at)
SELECT d.name, f.at
  FROM outbox.destination d
 CROSS JOIN (SELECT 100 + 20000 / greatest(count(*), 1) AS cap FROM outbox.destination) c
 CROSS JOIN LATERAL (
       SELECT coalesce(min(e.at) FILTER (WHERE e.verb IN ('register', 'backfill') AND e.id > e.removed_id),
                       CASE WHEN count(*) = c.cap THEN max(e.at) END) AS at
         FROM (SELECT k.*, coalesce(max(k.id) FILTER (WHERE k.is_removal) OVER (), 0) AS removed_id
                 FROM (SELECT o.id, o.at, o.verb, o.verb = 'backfill abort' AND o.detail -> 'merge' IS NULL AS is_removal
                         FROM outbox.operation o
                        WHERE o.destination BETWEEN d.name AND d.name
                        ORDER BY o.destination, o.id
                        LIMIT c.cap) k) e) f
 WHERE f.at IS NOT NULL;

-- Reads the entries since each running backfill started. None may be left out, or erased data would be sent.
INSERT INTO outbox.backfill_erasure (destination, job_id)
SELECT DISTINCT b.destination, e.job_id
  FROM outbox.backfill b
 CROSS JOIN unnest(ARRAY[b.source, b.destination]) AS n (name)
 CROSS JOIN LATERAL (
       SELECT o.job_id
         FROM outbox.operation o
        WHERE o.destination = n.name AND o.verb = 'erase' AND o.job_id IS NOT NULL
          AND o.id > coalesce((SELECT k.id
                                 FROM outbox.operation k
                                WHERE k.destination BETWEEN n.name AND n.name AND k.at < b.started_at - interval '1 min'
                                ORDER BY k.destination DESC, k.id DESC
                                LIMIT 1), 0)
       OFFSET 0) e
 WHERE b.ended_at IS NULL AND b.aborted_at IS NULL;

UPDATE outbox.endpoint_setting
   SET topics_removed_at = (
       SELECT coalesce(jsonb_object_agg(t.name, n.at ORDER BY n.id), '{}')
         FROM (SELECT o.* FROM outbox.operation o WHERE o.destination IS NULL ORDER BY o.destination DESC, o.id DESC
                LIMIT 10000) n
        CROSS JOIN jsonb_array_elements_text(
                  (n.detail -> 'removed')
                  || CASE WHEN n.detail -> 'enabled' = 'false' THEN n.detail -> 'written' ELSE '[]' END) AS t (name)
        WHERE n.verb = 'catalogue')
 WHERE latest;
