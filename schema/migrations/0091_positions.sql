-- Separates a job's position from its id, and keeps the outbox from surprising the application's transactions.
--
-- why:            replicas must be able to read positions one release before producers start to write them
-- locks:          ACCESS EXCLUSIVE on outbox.job, outbox.routing_failure, outbox.order_check and outbox.renumbering,
--                 briefly
-- old replicas:   may run
-- transaction:    one
-- functions:      b96367544b05


-- Positions; see schema/positions.sql

ALTER TABLE outbox.job ADD COLUMN relay_sequence bigint;

COMMENT ON COLUMN outbox.job.id IS 'Order within (destination, entity_key), unless relay_sequence is set.';
COMMENT ON COLUMN outbox.job.relay_sequence IS
    'Replaces the id in the order of delivery and in Relay-Sequence. Null unless the job has moved.';

GRANT INSERT (relay_sequence) ON outbox.job TO outbox_producer;

CREATE TABLE outbox.changed_position (
    position    bigint NOT NULL,
    job_id      bigint NOT NULL,
    entity_hash bigint NOT NULL,
    CONSTRAINT changed_position_pkey PRIMARY KEY (position)
) WITH (vacuum_truncate = false);
CREATE INDEX changed_position_entity ON outbox.changed_position (entity_hash, position);

CREATE TABLE outbox.lane_start (
    destination text   NOT NULL,
    entity_hash bigint NOT NULL,
    position    bigint NOT NULL,
    CONSTRAINT lane_start_pkey PRIMARY KEY (destination, entity_hash)
);

COMMENT ON TABLE outbox.changed_position IS 'The jobs that have a relay_sequence, in the order of that column.';
COMMENT ON TABLE outbox.lane_start IS 'The position of the first job in lanes with many moved jobs. Usually empty.';

GRANT SELECT ON outbox.changed_position, outbox.lane_start TO outbox_relay, outbox_reader;
GRANT INSERT, UPDATE, DELETE ON outbox.lane_start TO outbox_relay;

CREATE FUNCTION outbox.position_of(job anyelement) RETURNS bigint LANGUAGE plpgsql AS 'BEGIN END';
CREATE FUNCTION outbox.lowest_id(entity_key text, start bigint) RETURNS bigint LANGUAGE plpgsql AS 'BEGIN END';
CREATE FUNCTION outbox.next_in_lane(destination text, entity_key text, after bigint, OUT id bigint, OUT "position" bigint)
    LANGUAGE plpgsql AS 'BEGIN END';
CREATE FUNCTION outbox.first_in_lane(
    destination text, entity_key text, first_id bigint, OUT id bigint, OUT "position" bigint, OUT is_far boolean
) LANGUAGE plpgsql AS 'BEGIN END';
CREATE FUNCTION outbox.advance_lane(destination text, entity_key text, first_id bigint) RETURNS bigint
    LANGUAGE plpgsql AS 'BEGIN END';
CREATE FUNCTION outbox.index_position() RETURNS trigger LANGUAGE plpgsql AS 'BEGIN END';
CREATE FUNCTION outbox.clear_lane_start() RETURNS trigger LANGUAGE plpgsql AS 'BEGIN END';

COMMENT ON FUNCTION outbox.position_of IS 'A job''s place in the order of delivery, which is sent as Relay-Sequence.';

REVOKE EXECUTE ON FUNCTION
    outbox.lowest_id, outbox.next_in_lane, outbox.first_in_lane, outbox.advance_lane, outbox.index_position,
    outbox.clear_lane_start
  FROM PUBLIC;
GRANT EXECUTE ON FUNCTION outbox.position_of, outbox.lowest_id, outbox.next_in_lane, outbox.first_in_lane
   TO outbox_relay, outbox_reader;
GRANT EXECUTE ON FUNCTION outbox.advance_lane TO outbox_relay;

CREATE TRIGGER job_index_position AFTER UPDATE OF relay_sequence ON outbox.job
    FOR EACH ROW
    EXECUTE FUNCTION outbox.index_position();

CREATE TRIGGER job_forget_position AFTER DELETE ON outbox.job
    FOR EACH ROW
    WHEN (OLD.relay_sequence IS NOT NULL)
    EXECUTE FUNCTION outbox.index_position();

CREATE TRIGGER job_clear_lane_start AFTER UPDATE OF destination, revived ON outbox.job
    FOR EACH ROW
    WHEN (NEW.holds_lane AND NEW.entity_key IS NOT NULL)
    EXECUTE FUNCTION outbox.clear_lane_start();


-- Routing and backfills by position; see schema/insert.sql and schema/backfill.sql

ALTER TABLE outbox.routing_failure ADD COLUMN moved_to bigint;
-- The table is usually empty.
-- squawk-ignore require-concurrent-index-creation
CREATE INDEX routing_failure_order ON outbox.routing_failure (coalesce(moved_to, job_id));
GRANT UPDATE ON outbox.routing_failure TO outbox_relay;

CREATE FUNCTION outbox.ids_by_position(after bigint, up_to bigint, width integer) RETURNS bigint[]
    LANGUAGE plpgsql AS 'BEGIN END';
REVOKE EXECUTE ON FUNCTION outbox.ids_by_position FROM PUBLIC;
GRANT EXECUTE ON FUNCTION outbox.ids_by_position TO outbox_relay;


-- The insert trigger; see schema/insert.sql

DROP TRIGGER job_check_id_stamp ON outbox.job;
-- squawk-ignore ban-drop-function
DROP FUNCTION outbox.check_id_stamp();

CREATE FUNCTION outbox.try_fresh_ids() RETURNS boolean LANGUAGE plpgsql AS 'BEGIN END';
REVOKE EXECUTE ON FUNCTION outbox.try_fresh_ids FROM PUBLIC;

-- Strict mode's trigger becomes a row trigger, and stays disabled if it was.
DO $$
DECLARE
    enabled "char" := (SELECT t.tgenabled FROM pg_trigger t
                        WHERE t.tgrelid = 'outbox.job'::regclass AND t.tgname = 'job_strict_mode');
BEGIN
    IF enabled IS NOT NULL THEN
        CREATE OR REPLACE TRIGGER job_strict_mode AFTER INSERT ON outbox.job
            FOR EACH ROW WHEN (pg_catalog.pg_relation_size('outbox.current_strict_mode') > 0)
            EXECUTE FUNCTION outbox.strict_check_insert();
    END IF;
    IF enabled = 'D' THEN
        ALTER TABLE outbox.job DISABLE TRIGGER job_strict_mode;
    END IF;
END
$$;


-- Job ids; see schema/ids.sql

-- The stamp is shortened in the same way as outbox.current_id_stamp, so that the upgrade does not advance the ids.
ALTER SEQUENCE outbox.job_id_stamp CYCLE;
SELECT pg_catalog.setval('outbox.job_id_stamp',
                         pg_catalog.pg_sequence_last_value('outbox.job_id_stamp') & 72057594037927935);


-- Publications; see schema/ordering.sql

ALTER TABLE outbox.order_check REPLICA IDENTITY FULL;
ALTER TABLE outbox.renumbering REPLICA IDENTITY FULL;
