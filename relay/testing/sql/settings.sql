-- Begins each transaction of the plugin: a lock that the application holds must not make a test hang.
--
-- locks   none.
SET LOCAL lock_timeout = '1s'
