"""Assembles a replica (a relay process) from the engine and the features, and starts and stops it.

A `replica.Replica` has one `process.Process`, which holds everything that the databases share, and one `outbox.Outbox`
for each database that is awake. An outbox contains the engine, the features and the maintenance loops. The outbox
depends on the process, but not the other way around.

| files                           | for                                                                 |
|---------------------------------|---------------------------------------------------------------------|
| run, startup                    | the startup sequence, and the first database connection             |
| migrate_and_sync                | the additional startup steps of `--migrate`                         |
| startup_migration               | waiting for a locked table                                          |
| startup_captures                | creating the declared captures, and retrying in the background      |
| replica, process, outbox        | the components, and their wiring                                    |
| multidb/                        | opening and closing each database, also in single-database mode     |
| senders, failure_log            | HTTP connections to receivers, and logging of endpoint failures     |
| reload, registry                | applying a changed configuration, and comparing it with a database  |
| subscriber                      | adding the configured topics to a database's registry               |
| ca_reload                       | applying rotated CA certificates                                    |
| allocator, garbage              | malloc's thresholds, and periodic garbage collection                |
| shutdown, watchdog, until_idle  | the shutdown sequence, its time limit, and `--until-idle`           |
| switchover                      | following a planned switchover to a new primary                     |
| web, portal, metric_sources     | the HTTP servers, and the callbacks that supply the metrics         |
"""
