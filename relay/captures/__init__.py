"""Captures (change data capture): triggers on an application's table insert a job for each row change.

A *snapshot* sends the rows that already exist. Both insert ordinary jobs, so the engine contains no
capture code. The triggers are defined in schema/capture.sql, and snapshots in schema/snapshot.sql.

| File        | Purpose                                                                         |
|-------------|---------------------------------------------------------------------------------|
| listing     | Lists the captured tables with their subscribers and problems                   |
| records     | Reads each capture's recorded options and state, also without its triggers      |
| explanation | Determines a capture's subscribers and builds its problem messages; no I/O      |
| drift       | Explains lost triggers, dropped tables and missed changes; no I/O               |
| truncation  | Finds the destinations with stale rows after a TRUNCATE, and the remedy; no I/O |
| planning    | Decides how to apply the declared captures, explained by plan_messages; no I/O  |
| steps       | The request, facts and steps of a plan                                          |
| table_*     | The planning that is specific to table captures; no I/O                         |
| query_*     | Plans, validates, serializes and explains query captures; no I/O                |
| queries     | Reads the state of query captures                                               |
| refreshing  | The replica's loop, which runs the batches of query captures                    |
| options     | Lists and compares a declared capture's options; no I/O                         |
| declared    | Reads the facts for planning                                                    |
| unapplied   | Describes a declared capture that is not applied; no I/O                        |
| export      | Writes existing captures as configuration; no I/O                               |
| sql/        | The statements that read captures and snapshots                                 |

See also the `captures` modules in `relay.cli`, `relay.model` and `relay.operator`, and the dashboard's captures.html.
"""
