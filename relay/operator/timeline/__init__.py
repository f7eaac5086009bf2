"""Reconstructs when jobs were sent and why they waited, from existing rows. Nothing extra is stored for this.

The result for one job is a `DeliveryHistory`: its HTTP requests and its waits. A lane is one entity's jobs for
one destination.

| loader   | reads the rows into the types in `record`, and builds timelines   |
| requests | numbers a job's requests, without I/O                             |
| waits    | assigns a reason to each wait, without I/O                        |
| entity   | loads the timelines and timers of one entity                      |
| summary  | summarizes an entity's timelines                                  |
| wording  | text shared by the CLI, dashboard and portal                      |
"""
