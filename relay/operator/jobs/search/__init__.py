"""Job search: finds the ids of matching jobs for lists, counts, bulk operations and the portal.

outbox.job can be huge, and most filters have no index, so a plain `SELECT ... WHERE ... LIMIT` could read the whole
table. Instead, a search reads an index in fixed-size batches, filters each batch, and returns a cursor when it has
enough matches or has used up its budget.

    JobQuery ──plan()──▶ [Scan, ...] ──Search.next_batch()──▶ job ids and a Cursor

Read the modules in this order:

| query    | what to find; most filters are in `Selection`, in ../selection.py    |
| cursor   | sort orders, positions, and how cursors are encoded                  |
| plan     | chooses the indexes to scan, without I/O                             |
| facts    | reads the facts that `plan` needs from the database                  |
| executor | runs the scans with keyset pagination; `payloads` filters by payload |
| listing  | pages and counts of jobs; `keys` searches by idempotency key         |

`delivery_order` reorders the scans of one entity if some of its jobs have moved.

Each `sql/scan_*.sql` statement reads one batch from one index. They all include the same columns, filter and result
from `sql/shared`. To add a filter, see "Add a job filter" in docs/development.md.
"""
