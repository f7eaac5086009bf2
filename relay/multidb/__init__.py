"""Multi-database support: one replica serves many outboxes, and disconnects from databases that have no work.

A disconnected database is *asleep*, and the replica *visits* it (connects briefly) to check for work. The feature plugs
into the engine in two places: `dispatcher_port.DatabaseDispatcherPort` connects each database to the shared dispatcher,
and `queue.SharedQueue` is that dispatcher's queue. `relay.runtime.multidb` does the I/O for `lifecycle`.

| files                                            | for                                                           |
|--------------------------------------------------|---------------------------------------------------------------|
| directory, listing, list_errors                  | the list of databases                                         |
| duplicates, duplicate_check                      | detection of two names that refer to one database             |
| lifecycle, visit_schedule, wake_delays           | when a database is visited, wakes and falls asleep            |
| server_limits, spare_connections                 | how many databases of one server may be connected             |
| scheduler, dispatcher_port, queue                | one dispatcher for all databases                              |
| backlogs, claim_order, waitlist                  | which database claims next for a destination                  |
| wake_client, command_wake, wake_forwarder        | wake requests from commands, the portal and stopping replicas |
| fan_out, pools                                   | database access for commands and web pages                    |
| findings, sleep_status, sleep_view               | database status for commands and web pages                    |

The rest of the feature is in the modules and packages named `multidb` in cli, config, model, operator, runtime,
telemetry, web and web.admin. docs/design/databases.md explains the design.
"""
