-- Only the topics of the relay's own events are reserved, not every topic that begins with `relay.`.
--
-- why:          applications have topics such as relay.switched, which schema 9 accepted and delivered to `*`
-- locks:        SHARE ROW EXCLUSIVE on outbox.job, for as long as the catalog takes; no row is read
-- old replicas: may run
-- transaction:  one

-- This file also runs right after 0021_events.sql, so each statement can be repeated; see relay/database/upgrade.py.

-- relay/rules/topics.py has the same rule.
CREATE OR REPLACE FUNCTION outbox.is_event_topic(topic text) RETURNS boolean
    LANGUAGE plpgsql IMMUTABLE
    SET search_path = pg_catalog, pg_temp
AS $$
BEGIN
    RETURN topic ~ '^relay[.]((backfill|destination|endpoint|entity|job|replay)[.]|operation$)';
END
$$;

-- Every role that inserts a job runs the function, which reads nothing but its argument.
GRANT EXECUTE ON FUNCTION outbox.is_event_topic TO PUBLIC, outbox_producer, outbox_relay;

COMMENT ON FUNCTION outbox.is_event_topic IS 'Whether a topic is reserved for events of the relay.';

-- starts_with comes first, here and below, since it costs less than the call of a function.
CREATE OR REPLACE TRIGGER job_reserve_topics BEFORE INSERT ON outbox.job
    FOR EACH ROW
    WHEN (starts_with(NEW.topic, 'relay.') AND outbox.is_event_topic(NEW.topic))
    EXECUTE FUNCTION outbox.reserve_topics();

-- Who gets a job of this topic, by name. `*` does not include the relay's events. The patterns are a subquery, so that
-- they are built once and not for each destination.
CREATE OR REPLACE FUNCTION outbox.subscribers(topic text) RETURNS text[]
    LANGUAGE plpgsql
    STABLE
    SET search_path = pg_catalog, pg_temp
    SET lock_timeout = '250ms'
    -- The relay's sessions switch bitmap scans off, and destination_topics has no other kind.
    SET enable_bitmapscan = on
AS $$
BEGIN
    RETURN ARRAY(
        SELECT d.name
          FROM outbox.destination d
         WHERE d.retired_at IS NULL
           AND d.topics && (
               SELECT ARRAY[CASE WHEN NOT (starts_with(subscribers.topic, 'relay.')
                                           AND outbox.is_event_topic(subscribers.topic)) THEN '*' END,
                            subscribers.topic]
                      || ARRAY(SELECT left(subscribers.topic, dot) || '*'
                                 FROM generate_series(1, least(length(subscribers.topic), 255)) AS dot
                                WHERE substr(subscribers.topic, dot, 1) = '.'))
         ORDER BY d.name);
END
$$;

-- One event for all equal operations of a statement, which may be about many jobs. Operations on events make none.
CREATE OR REPLACE FUNCTION outbox.tell_operations() RETURNS trigger
    LANGUAGE plpgsql
    SECURITY DEFINER
    SET search_path = pg_catalog, pg_temp
AS $$
BEGIN
    PERFORM outbox.write_event('operation', o.destination, json_build_object(
                'actor', o.actor, 'verb', o.verb, 'why', o.why, 'count', o.jobs, 'job_ids', o.job_ids[1:100]))
       FROM (SELECT i.destination, i.actor, i.verb, i.detail ->> 'why' AS why, count(i.job_id) AS jobs,
                    coalesce(array_agg(i.job_id ORDER BY i.job_id) FILTER (WHERE i.job_id IS NOT NULL), '{}') AS job_ids
               FROM inserted i
              WHERE (SELECT outbox.is_event_topic(j.topic) FROM outbox.job j WHERE j.id = i.job_id) IS NOT TRUE
              GROUP BY i.destination, i.actor, i.verb, i.detail ->> 'why') o;
    RETURN NULL;
END
$$;
