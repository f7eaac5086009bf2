"""Resends delivered jobs so that each entity's newest job still arrives last. Replays and all resends use this package.

Starting a resend requeues the selected jobs together with their entities' later delivered jobs. A later job that is in
flight at that moment is requeued when a resent job is settled. An *exact* resend sends only the selected jobs.

| File   | Purpose                                                    |
|--------|------------------------------------------------------------|
| store  | Plans, starts and stops a resend                           |
| totals | Counts the jobs of a resend, for its preview               |
| choice | Messages about later and skipped jobs                      |
| follow | Requeues later jobs in the transaction that settles a job  |
"""
