-- Notes that a tenant was erased, and the transactions that may still commit a job of it. Runs after the commit that
-- deleted its endpoints, and after transactions.sql has listed these.
--
-- locks   the tenant's row.
-- index   erasure_pkey.
INSERT INTO outbox.erasure (tenant, erased_at, awaited)
VALUES (%(tenant)s::text, now(), %(awaited)s::text[])
    ON CONFLICT (tenant) DO UPDATE SET erased_at = excluded.erased_at, awaited = excluded.awaited
