-- Exempts this transaction from strict mode, which rejects a job that no change to an application table accompanies.
--
-- locks   none.
-- index   none.
SELECT set_config('outbox.skip_strict_mode', 'on', true)
