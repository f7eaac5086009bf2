"""Several databases, and sleep: one replica serves many outboxes, and disconnects from those that have no work.

The feature enters the engine in two places: `intake.DatabaseDispatcherPort` stands between each database and the shared
dispatcher, and `queue.SharedQueue` is that dispatcher's queue. `relay.runtime.multidb` does the I/O of `lifecycle`.

| files                                            | for                                                           |
|--------------------------------------------------|---------------------------------------------------------------|
| directory, listing, list_faults                  | which databases there are                                     |
| duplicates, duplicate_check                      | two names for one database                                    |
| lifecycle, visit_schedule, waking                | when a database is visited, wakes and falls asleep            |
| server_limits, spare_connections                 | how many databases of one server may be connected             |
| scheduler, intake, queue                         | one dispatcher for all databases                              |
| backlogs, claim_order, waitlist                  | which database claims next for a destination                  |
| wake_client, command_wake, handover              | wake requests from commands, the portal and stopping replicas |
| fan_out, pools, findings, sleep_status           | how commands and pages reach the databases, and what they say |

Its other parts are named `databases` too, in cli, config, model, operator, runtime, telemetry, web and web.admin.
docs/design/databases.md gives the reasons.
"""
