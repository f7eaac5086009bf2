-- Four triggers check the length of a value apart from its characters. They refuse the same values as before.
--
-- why:          PostgreSQL is slow to match a regular expression with a bound such as {1,255}. These checks took as much
--               CPU time for each inserted job as its claim and its settle together
-- locks:        SHARE ROW EXCLUSIVE on outbox.job, for as long as the catalog takes; no row is read
-- old replicas: may run
-- transaction:  one

CREATE OR REPLACE TRIGGER job_topic_is_dotted_words BEFORE INSERT ON outbox.job
    FOR EACH ROW
    WHEN (NEW.claims = 0 AND (octet_length(NEW.topic) > 255 OR NEW.topic !~ '^[A-Za-z0-9_][A-Za-z0-9_.:/-]*$'))
    EXECUTE FUNCTION outbox.refuse();

CREATE OR REPLACE TRIGGER job_destination_is_a_lower_case_name BEFORE INSERT ON outbox.job
    FOR EACH ROW
    WHEN (NEW.claims = 0 AND (octet_length(NEW.destination) > 63 OR NEW.destination !~ '^[a-z0-9][a-z0-9_-]*$'))
    EXECUTE FUNCTION outbox.refuse();

CREATE OR REPLACE TRIGGER job_idempotency_key_is_visible_ascii_without_dot BEFORE INSERT ON outbox.job
    FOR EACH ROW
    WHEN (NEW.claims = 0 AND (octet_length(NEW.idempotency_key) > 255 OR NEW.idempotency_key ~ '^$|[^!-~]|[.,;"\\]'))
    EXECUTE FUNCTION outbox.refuse();

CREATE OR REPLACE TRIGGER job_content_type_is_a_header_value BEFORE INSERT ON outbox.job
    FOR EACH ROW
    WHEN (NEW.claims = 0 AND (octet_length(NEW.content_type) > 255 OR NEW.content_type !~ '^[!-~]([ -~]*[!-~])?$'))
    EXECUTE FUNCTION outbox.refuse();
