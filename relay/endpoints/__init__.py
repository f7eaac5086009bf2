"""Endpoints: the webhooks that tenants register as rows of outbox.endpoint. The engine treats them as destinations.

The feature enters the engine with `group.EndpointGroup`, a destination group whose dispatcher uses
`queue.EndpointQueue`. `relay.runtime.outbox` adds that group, and the loops of `maintenance`.

| files                               | for                                                                |
|-------------------------------------|--------------------------------------------------------------------|
| poller, store                       | finding the endpoints with due jobs                                |
| load_queue, destination             | loading them                                                       |
| cache, pins                         | which of them stay loaded                                          |
| group, queue, outcome               | sending to an endpoint, and recording its health                   |
| budgets, tenant_slots               | how tenants share connections and memory                           |
| input, sealing                      | checking what a tenant enters, and encrypting credentials          |
| maintenance, backlog, erasure       | cleaning up, retrying an endpoint's jobs, and erasing a tenant     |
| scope, rows, labels, explanation    | acting for one tenant, and describing its endpoints                |
| counts, summary                     | all endpoints together, for the status and the gauges              |

Its other parts are named `endpoints` too, in cli, config, database.schema, demo, http, model, operator, testing and
web.admin. The tenants' own pages are in web.portal. docs/design/endpoints.md gives the reasons.
"""
