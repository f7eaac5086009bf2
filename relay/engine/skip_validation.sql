-- Turns off the trigger job_is_valid for the rest of the transaction. The setting ends with the transaction, so a
-- pooler cannot pass it on to another client. This file is a fragment.
--
-- The test suite's servers set outbox.trust_relay to `off`, so that they also validate these rows.
set_config('outbox.trusted', coalesce(current_setting('outbox.trust_relay', true), 'on'), true)
