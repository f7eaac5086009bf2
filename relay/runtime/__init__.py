"""Creates the parts of a replica, connects the engine with the features, and starts and stops them.

A `replica.Replica` has one `process.Process`, with all that belongs to no database, and one `outbox.Outbox` for each
database that is awake. An outbox has the engine, and adds the features and the maintenance loops to it. The outbox uses
the process; the process does not know the outbox.

| files                           | for                                                                 |
|---------------------------------|---------------------------------------------------------------------|
| run, startup                    | the order of the start, and the first connection                    |
| replica, process, outbox        | the parts, and how they are connected                               |
| databases/                      | opening and closing the outbox of each database, also a single one  |
| senders, failure_log            | the connections to receivers, and the log of endpoints' failures    |
| reload, registry                | applying a changed configuration, and comparing it with a database  |
| shutdown, watchdog, until_idle  | the order of the stop, its time limit, and `--until-idle`           |
| web, portal, sources            | the HTTP servers, and where the metrics get their values            |
"""
