"""What belongs to a database: its pool, listener, clock, claims, leases, settles, maintenance and endpoints.

`outbox.Outbox` has all of it, and builds a `pipeline.Pipeline` and a `maintenance.Maintenance`. The pipeline has two
branches, `configured` and `endpoints`, on one `trunk`. Each piece adds its own loops.
"""
