-- SQL fragment: whether any producer's login can insert jobs despite read_only_default.sql.
--
-- locks   none.
-- index   see producer_logins.sql.
EXISTS (SELECT
          FROM \ir producer_logins.sql
               producer
         WHERE producer.overrides_read_only)
