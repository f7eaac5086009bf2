# The routes for endpoints, in the form of openapi.yaml. relay/web/admin/endpoints/api.py accepts exactly the query
# parameters and the fields that are named here, and checks the type of each field.
paths:
  /v1/topics:
    get:
      operationId: listTopics
      summary: The catalogue, which has the only topics that endpoints can receive
      tags: &tenants [tenants]
      returns:
        required: [topics]
        properties:
          topics:
            type: array
            items:
              type: object
              required: [name, description, example]
              properties: {name: {type: string}, description: {type: string}, example: {description: A payload or null.}}
  /v1/tenants/{tenant}/endpoints:
    get:
      operationId: listEndpoints
      summary: All endpoints of a tenant, oldest first
      tags: *tenants
      parameters:
        - &tenant
          name: tenant
          in: path
          required: true
          description: 1 to 255 bytes of UTF-8, percent-encoded. A slash is `%2F`.
          schema: {type: string, minLength: 1, maxLength: 255}
      returns:
        required: [endpoints]
        properties: {endpoints: {type: array, items: {$ref: '#/components/schemas/Endpoint'}}}
    post:
      operationId: addEndpoint
      summary: Add an endpoint
      tags: *tenants
      parameters: [*tenant]
      takes:
        required: [url]
        properties:
          <<: &fields
            url: {type: string, maxLength: 2048, examples: ['https://acme.example/hooks']}
            topics:
              type: array
              minItems: 1
              maxItems: 100
              items: {type: string, examples: ['*']}
              description: Topics of the catalogue, or patterns such as `order.*`. A new endpoint has `*` by default.
            description: {type: string, maxLength: 1024}
            headers:
              type: object
              maxProperties: 20
              additionalProperties: {type: string}
              description: Sent with each request. They replace all earlier ones, and their values are never shown.
            filter:
              type: [object, 'null']
              description: 'Only payloads that pass it are sent, such as `{"path": "$.total", "gte": 100}`. Null removes it.'
            on_dead:
              type: string
              enum: [skip, block]
              description: Whether a dead job blocks the later jobs of its entity. A new endpoint has `skip` by default.
            <<: &audit
              why: {type: string, maxLength: 1000, description: 'The reason, recorded in the audit log.'}
              by: {type: string, maxLength: 80, description: 'Who makes the change, for the audit log; not verified.'}
          secret: &secret {type: string, description: A signing secret to import. By default the relay makes one.}
          idempotency_key:
            type: string
            minLength: 1
            maxLength: 255
            description: >-
              If an endpoint of the tenant has this key, it is returned unchanged, `created` is false, and `differs`
              names the fields in which it is not what this request asks for.
      returns: Added
  /v1/tenants/{tenant}/endpoints/{name}:
    get:
      operationId: showEndpoint
      summary: One endpoint, and why its deliveries wait
      tags: *tenants
      parameters: &endpoint
        - *tenant
        - &name {name: name, in: path, required: true, schema: {type: string, pattern: '^ep\.[0-9a-f]{20}$'}}
      returns: Endpoint
    patch:
      operationId: changeEndpoint
      summary: Change the given fields of an endpoint, also for its waiting jobs
      description: A `url` with another scheme, host or port removes the headers, unless `headers` is given too.
      tags: *tenants
      parameters: *endpoint
      takes: {properties: *fields}
      returns: ChangedEndpoint
    delete:
      operationId: deleteEndpoint
      summary: Delete an endpoint, and discard its waiting jobs
      tags: *tenants
      parameters: *endpoint
      takes: {properties: *audit}
      returns: Deleted
  /v1/tenants/{tenant}/endpoints/{name}/pause:
    post:
      operationId: pauseEndpoint
      summary: Keep the jobs of an endpoint, also new ones
      tags: *tenants
      parameters: *endpoint
      takes: {properties: *audit}
      returns: Endpoint
  /v1/tenants/{tenant}/endpoints/{name}/resume:
    post:
      operationId: resumeEndpoint
      summary: Make a paused or disabled endpoint active, unless the operator has disabled it
      tags: *tenants
      parameters: *endpoint
      takes: {properties: *audit}
      returns: Endpoint
  /v1/tenants/{tenant}/endpoints/{name}/secret:
    get:
      operationId: showSecret
      summary: The signing secret of an endpoint; not for the viewer token
      tags: *tenants
      parameters: *endpoint
      returns: CurrentSecret
  /v1/tenants/{tenant}/endpoints/{name}/rotate:
    post:
      operationId: rotateSecret
      summary: Give an endpoint a new signing secret
      description: At most four earlier secrets sign beside it. Importing the current secret again changes nothing.
      tags: *tenants
      parameters: *endpoint
      takes:
        properties:
          <<: *audit
          secret: *secret
          overlap_s:
            type: number
            minimum: 0
            description: How long the earlier secrets sign too; by default and at most `endpoints.rotation_overlap_s`.
      returns: CurrentSecret
  /v1/tenants/{tenant}/endpoints/{name}/test:
    post:
      operationId: testEndpoint
      summary: Send the catalogue's example of a topic, and wait for the answer
      description: >-
        The request has the header `Relay-Test: true`. See `endpoints.tests_per_hour`. The status is 503 while
        `endpoints.proxy` does not work.
      tags: *tenants
      parameters: *endpoint
      takes:
        properties:
          <<: *audit
          topic: {type: string, description: By default the first topic to which the endpoint subscribes.}
      returns: Trial
  /v1/tenants/{tenant}/endpoints/{name}/resend:
    post:
      operationId: resendDead
      summary: Send the dead jobs of an endpoint again, in order
      description: One request takes at most 500 jobs. Continue until `cursor` is null. See `endpoints.resends_per_hour`.
      tags: *tenants
      parameters: *endpoint
      takes:
        required: [since]
        properties:
          <<: *audit
          since: {type: string, description: 'Died since: ISO 8601, or an age such as 30m, 2h, 7d.', examples: [2h]}
          cursor: &next {type: [string, 'null'], description: '`cursor` of the previous response.'}
      returns: Resent
  /v1/tenants/{tenant}/endpoints/{name}/retry:
    post:
      operationId: retryEndpoint
      summary: Retry the jobs of an endpoint now that wait after a failure
      description: It also ends a Retry-After. If it ends any wait, it counts against `endpoints.tests_per_hour`.
      tags: *tenants
      parameters: *endpoint
      takes: {properties: *audit}
      returns: Retried
  /v1/tenants/{tenant}/outcomes:
    get:
      operationId: listOutcomes
      summary: The recent successes and failures of each endpoint of a tenant
      tags: *tenants
      parameters: [*tenant]
      returns: TenantOutcomes
  /v1/tenants/{tenant}/jobs:
    get:
      operationId: listEndpointJobs
      summary: The jobs of a tenant's endpoints, newest first
      description: >-
        One request scans at most 5,000 jobs, or twice as many with a time range, so a page can be short or empty.
        Continue until `cursor` is null. With `entity`, the first page has older unfinished and dead jobs in `open_jobs`.
      tags: *tenants
      parameters:
        - *tenant
        - {name: endpoint, in: query, schema: {type: string}}
        - {name: topic, in: query, description: 'A topic, or a pattern such as `order.*`.', schema: {type: string}}
        - {name: entity, in: query, schema: {type: string}}
        - {name: status, in: query, schema: {enum: [pending, running, blocked, done, dead, discarded]}}
        - {name: key, in: query, description: An idempotency key., schema: {type: string}}
        - {name: since, in: query, description: 'Inserted since: ISO 8601, or an age such as 30m, 2h, 7d.', schema: {type: string}}
        - {name: until, in: query, description: 'Inserted until, in the same formats. A date includes its day.', schema: {type: string}}
        - &limit {name: limit, in: query, schema: {type: integer, minimum: 1, maximum: 200, default: 50}}
        - &cursor {name: cursor, in: query, description: '`cursor` of the previous page.', schema: {type: string}}
      returns: EndpointJobPage
  /v1/tenants/{tenant}/jobs/{id}:
    get:
      operationId: showEndpointJob
      summary: One job with its payload, its failed attempts and its earlier deliveries
      tags: *tenants
      parameters: &job
        - *tenant
        - {name: id, in: path, required: true, schema: {type: integer, minimum: 1}}
      returns: EndpointJobDetails
  /v1/tenants/{tenant}/jobs/{id}/resend:
    post:
      operationId: resendJob
      summary: Send a dead, delivered, filtered or expired job again
      description: 'It has `Relay-Redrive: true` if it may arrive twice or out of order. See `endpoints.resends_per_hour`.'
      tags: *tenants
      parameters: *job
      takes: {properties: *audit}
      returns: EndpointJob
  /v1/tenants/{tenant}/jobs/{id}/retry:
    post:
      operationId: retryEndpointJob
      summary: Retry a waiting job now, after the earlier jobs of its entity
      description: If it ends any wait, it counts against `endpoints.tests_per_hour`.
      tags: *tenants
      parameters: *job
      takes: {properties: *audit}
      returns: EndpointJob
  /v1/tenants/{tenant}/jobs/{id}/skip:
    post:
      operationId: skipJob
      summary: Discard a failed job that blocks its entity
      tags: *tenants
      parameters: *job
      takes: {properties: *audit}
      returns: EndpointJob
  /v1/tenants/{tenant}/portal/link:
    post:
      operationId: linkToPortal
      summary: A link that opens the portal for a tenant
      description: It works once, for `portal.link_s`. Redirect the customer's browser to it, or show it in an iframe.
      tags: *tenants
      parameters: [*tenant]
      takes:
        properties:
          read_only: {type: boolean, default: false, description: The session changes nothing and sees no secret.}
          by: {type: string, maxLength: 80, description: 'Who uses the session, for the audit log.'}
          label: {type: string, maxLength: 80, description: "The tenant's name, which every page shows."}
          return_url: {type: string, description: Replaces `portal.return_url` for this session.}
          theme: {type: string, enum: [auto, light, dark], default: auto, description: '`auto` follows the browser.'}
          hide_header: {type: boolean, default: false, description: 'Hides the logo, the name, the label and the link back.'}
      returns: PortalLink
  /v1/tenants/{tenant}/portal/revoke:
    post:
      operationId: revokePortal
      summary: End all links and sessions of a tenant in the portal
      tags: *tenants
      parameters: [*tenant]
      takes: {properties: *audit}
      returns: PortalRevocation
  /v1/tenants/{tenant}/erase:
    post:
      operationId: eraseTenant
      summary: Delete a tenant's endpoints with their jobs, and erase its finished jobs of configured destinations
      description: One request handles at most 2,000 jobs. Continue until `cursor` is null.
      tags: *tenants
      parameters: [*tenant]
      takes:
        properties:
          <<: *audit
          cursor: *next
          dry_run: {type: boolean, default: false, description: 'Report what would change, and change nothing.'}
      returns: ErasedTenant
  /v1/endpoints:
    get:
      operationId: findEndpoints
      summary: The endpoints of all tenants, by tenant
      description: One request scans at most 20,000 endpoints. Continue until `cursor` is null.
      parameters:
        - {name: search, in: query, description: 'Part of the tenant, origin or name.', schema: {type: string}}
        - name: state
          in: query
          description: '`failing` finds every endpoint whose last attempt has failed, whatever its state is.'
          schema: {enum: [active, paused, disabled, failing]}
        - *limit
        - *cursor
      returns: FoundEndpoints
  /v1/endpoints/{name}/disable:
    post:
      operationId: disableEndpoint
      summary: Disable an endpoint until the operator enables it
      description: The tenant can read `why`.
      parameters: [*name]
      takes: {properties: *audit}
      returns: Endpoint
  /v1/endpoints/{name}/enable:
    post:
      operationId: enableEndpoint
      summary: Make an endpoint active, whoever has paused or disabled it
      parameters: [*name]
      takes: {properties: *audit}
      returns: Endpoint
