-- Records that a tenant was erased. `awaited` lists the open transactions, which may still commit jobs for the tenant.
-- Must run after the deletion of the tenant's endpoints has committed, and after transactions.sql has produced that
-- list.
--
-- locks   the tenant's row.
-- index   erasure_pkey.
INSERT INTO outbox.erasure (tenant, erased_at, awaited)
VALUES (%(tenant)s::text, now(), %(awaited)s::text[])
    ON CONFLICT (tenant) DO UPDATE SET erased_at = excluded.erased_at, awaited = excluded.awaited
