"""The claim stage: finds due jobs and marks them as running under a lease held by this replica.

| File         | Subject                                                                    |
|--------------|----------------------------------------------------------------------------|
| policy.py    | Decides which destinations to claim for and how many jobs, without I/O     |
| schedule.py  | When the next claim and the next poll run                                  |
| search.py    | Which ranges of the job_due index a claim scans                            |
| loops.py     | Runs the claims and polls                                                  |
| store.py     | Executes the SQL statements                                                |
| notify.py    | Listens for NOTIFY from producers, and writes the idle flag                |
| idle_flag.py | Decides whether producers should send NOTIFY                               |
| rotation.py  | Decides which replica claims first                                         |

docs/design/scheduler.md lists these mechanisms, and docs/design/claims.md explains the reasons for them.
"""
