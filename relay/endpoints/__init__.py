"""Endpoints: the webhooks that tenants register as rows of outbox.endpoint. The engine treats them as destinations.

`group.EndpointGroup` connects them to the engine. It is a destination group whose dispatcher uses
`queue.EndpointQueue`. `relay.runtime.outbox` adds that group, and the loops in `maintenance`.

| Files                            | Purpose                                                 |
|----------------------------------|---------------------------------------------------------|
| poller, store                    | Find the endpoints with due jobs                        |
| load_queue, destination          | Load those endpoints                                    |
| cache, pins                      | Decide which endpoints stay loaded                      |
| group, queue, outcome            | Send to an endpoint and record its health               |
| budgets, tenant_slots            | Share connections and memory among tenants              |
| validation, sealing              | Validate a tenant's input and encrypt credentials       |
| maintenance, bulk_retry, erasure | Clean up, retry an endpoint's jobs, and erase a tenant  |
| scope, rows, labels, explanation | Act on behalf of one tenant, and describe its endpoints |
| counts, summary                  | Aggregate all endpoints for the status and the gauges   |

To *seal* an endpoint is to encrypt its credentials. A *probing* endpoint has an open circuit breaker, and gets only
occasional test requests (probes). A *sifting* endpoint also gets jobs that have not been attempted yet, in case it
fails only some jobs.

See also the `endpoints` modules in cli, config, database.schema, demo, http, model, operator, testing and web.admin.
The pages for tenants are in web.portal. docs/design/endpoints.md explains the design.
"""
