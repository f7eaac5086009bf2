-- Makes the rest of the transaction read-only.
--
-- locks   none.
SELECT set_config('transaction_read_only', 'on', true)
