-- Commits, and begins a transaction in which commit_clock.sql can tell how long that took. The server measures it, so
-- neither the distance to the replica nor its busy event loop counts.
--
-- locks   none.
COMMIT AND CHAIN
