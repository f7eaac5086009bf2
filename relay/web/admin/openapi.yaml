# Each operation has only what is specific to it. `takes` is the schema of its JSON body, `returns` that of its response,
# or the name of a type in the code. `adds` has the keys that responses have in addition to the fields of such a type.
# relay/web/admin/openapi.py completes the document.
openapi: 3.1.0
info:
  title: Relay admin API
  version: v1
  summary: The data and operations of the dashboard, for programs.
  description: >-
    Disabled unless `web.admin_token`, `web.viewer_token` or `web.endpoints_token` is set. Counts stop at `cap`: a count
    of `cap` means "or more". Ages and durations are in seconds, times in ISO 8601 (UTC). Values cover all replicas unless described as
    those of the answering replica. Unknown query parameters are ignored, and of a repeated one the last counts. These
    are refused with 400, unless the name begins with `_`: a misspelling of a known parameter; a field that limits a
    change, such as `dry_run`, in the query instead of the body; and any parameter of a change that names neither `ids`
    nor one thing in its path.
  license: {name: Apache-2.0, identifier: Apache-2.0}
servers:
  - url: /admin/api
security:
  - token: []
tags:
  - {name: read, description: Needs the admin token or the viewer token.}
  - {name: change, description: Needs the admin token. Every change is recorded in the audit log.}
  - name: tenants
    description: >-
      For the application that owns the tenants. Needs the token for endpoints, or the admin token. The viewer token may
      read, and sees no secret and only the origin of a URL. An endpoint or a job of another tenant is not found. Every
      change is recorded in the audit log, and refuses query parameters and unknown fields.

paths:
  /openapi.json:
    get:
      operationId: openapi
      summary: This document
      returns: {type: object}
  /v1/status:
    get:
      operationId: status
      summary: Findings, destinations, longest-waiting entities, unrouted jobs and replicas
      returns: Overview
  /v1/traffic:
    get:
      operationId: traffic
      summary: What all replicas delivered over time
      description: >-
        The minutes or hours, oldest first; the last one has just begun. `failed` includes attempts that were retried.
        The samples of `backlog` and `dead` have limits. Both are 0 in a step that is not `sampled`.
      parameters:
        - &destination {name: destination, in: query, description: Only for this destination., schema: {type: string}}
        - name: period
          in: query
          description: The last hour by minutes, or 24 hours or 7 days by hours.
          schema: {enum: [1h, 24h, 7d], default: 1h}
      returns:
        required: [steps, replica, minutes]
        properties:
          steps: {type: array, minItems: 24, maxItems: 168, items: {$ref: '#/components/schemas/Step'}}
          replica: {deprecated: true, type: string, description: 'The answering replica. Use `here` of `/v1/status`.'}
          minutes:
            deprecated: true
            description: >-
              The last hour of the answering replica since its start, oldest first, whatever the `period` is. Use
              `steps`, which covers all replicas. With several databases, these minutes count no attempt.
            type: array
            minItems: 60
            maxItems: 60
            items: {$ref: '#/components/schemas/Minute'}
  /v1/dead:
    get:
      operationId: listDead
      summary: Dead letters, by destination and id
      description: >-
        Continue until `after` is null; the last page can be empty.
        The dead jobs of endpoints are listed only with `tenant` or `destination`.
      parameters:
        - &destinations
          name: destination
          in: query
          description: Only for this destination or endpoint. `ep.*` means all endpoints.
          schema: {type: string}
        - &tenant {name: tenant, in: query, description: Only jobs of this tenant., schema: {type: string}}
        - &topic {name: topic, in: query, description: 'A topic, or a pattern such as `order.*`.', schema: {type: string}}
        - &entity {name: entity, in: query, schema: {type: string}}
        - &died_since {name: since, in: query, description: 'Died since: ISO 8601, or an age such as 30m, 2h, 7d.', schema: {type: string}}
        - &died_until {name: until, in: query, description: 'Died until, in the same formats. A date includes its day.', schema: {type: string}}
        - &error {name: error, in: query, description: 'Part of the last error, in upper or lower case.', schema: {type: string}}
        - &exact_error {name: exact_error, in: query, description: 'The whole last error, as a group has it.', schema: {type: string}}
        - &limit {name: limit, in: query, schema: {type: integer, minimum: 1, maximum: 100, default: 50}}
        - {name: after, in: query, description: '`after` of the previous page.', schema: {type: string}}
      returns:
        required: [letters, after, range]
        properties:
          letters: {type: array, items: {$ref: '#/components/schemas/JobSummary'}}
          after: {type: [string, 'null'], description: The position of the next page; null after the last one.}
          range: {anyOf: [{$ref: '#/components/schemas/TimeRange'}, {type: 'null'}]}
  /v1/dead/groups:
    get:
      operationId: listDeadGroups
      summary: Dead letters by destination, topic and last error, the largest group first
      description: To change a group, list it with its `destination`, `topic` and `exact_error`, and pass the ids.
      parameters: [*destinations, *tenant, *topic, *entity, *died_since, *died_until, *error, *exact_error, *limit]
      returns: DeadGroups
  /v1/dead/redrive:
    post:
      operationId: redrive
      summary: Redrive dead letters, or by `ids` jobs that a rule has discarded
      description: &selection >-
        Takes either `ids` or a `destination`. Of a destination, one request changes at most 1,000 jobs: repeat it while
        `more` is true. `ep.*` is refused. To change the jobs of a tenant, list them and pass their ids.
      takes:
        properties:
          <<: &selected
            ids: {type: array, minItems: 1, maxItems: 1000, items: {type: integer, minimum: 1}}
            destination: {type: string}
            dry_run: &dry_run {type: boolean, default: false, description: 'Report what would change, and change nothing.'}
            why: &why {type: string, maxLength: 1000, description: 'The reason, recorded in the audit log.'}
            by: &by {type: string, maxLength: 80, description: 'Who makes the change, for the audit log; not verified.'}
          force:
            type: boolean
            default: false
            description: >-
              Also redrive jobs that later jobs of their entity may have overtaken. They are sent with
              `Relay-Redrive: true`.
          delivered:
            type: boolean
            default: false
            description: 'Also redrive delivered jobs among `ids`. They are sent with `Relay-Redrive: true`.'
      returns: Report
  /v1/dead/discard:
    post:
      operationId: discard
      summary: Discard dead letters
      description: *selection
      takes: {properties: *selected}
      returns: Report
  /v1/jobs:
    get:
      operationId: listJobs
      summary: Jobs in any status
      description: >-
        Newest first, or in the order of the index for a `status`: pending jobs as they are claimed, others by
        destination, entity and id. With a `status` other than done and discarded, the search goes on until the page is
        full. Otherwise, or with `payload`, one request examines at most 10,000 jobs (2,500 with `error` or `tenant`),
        or twice as many with a time range. If it stops early, `complete` is false, and the page can be short or empty.
        Continue until `cursor` is null. With `entity`, the first page has the older unfinished and dead jobs in
        `open_jobs`.
      parameters:
        - name: status
          in: query
          description: '`waiting` means pending or blocked.'
          schema: {enum: [pending, running, blocked, done, dead, discarded, unrouted, waiting]}
        - *destinations
        - *tenant
        - *topic
        - *entity
        - {name: since, in: query, description: 'Inserted since: ISO 8601, or an age such as 30m, 2h, 7d.', schema: {type: string}}
        - {name: until, in: query, description: 'Inserted until, in the same formats. A date includes its day.', schema: {type: string}}
        - *error
        - *exact_error
        - name: key
          in: query
          description: >-
            An idempotency key. It is searched among the newest 2,000 jobs, and all jobs that are neither done nor
            discarded; `complete` is false if there are more. Deprecated: if the search finds nothing, and neither
            another filter nor `sort` is given, the job with this id is returned. Use `/v1/jobs/{id}` for that.
          schema: {type: string}
        - name: payload
          in: query
          description: >-
            A JSON path of PostgreSQL whose first result in the payload is neither false nor null, such as
            `$.customer.id == 42`. Needs `since`. One request examines at most 1,000 payloads.
          schema: {type: string}
        - name: discard_reason
          in: query
          description: Only jobs that were discarded for this reason.
          schema: {enum: [expired, superseded, filtered, forbidden, no subscriber, endpoint deleted]}
        - name: due
          in: query
          description: >-
            Only pending jobs whose time has come (`now`) or has not (`later`). The latter wait for a retry (`retrying`) or
            for their `run_at` (`scheduled`).
          schema: {enum: [now, later, retrying, scheduled]}
        - {name: sort, in: query, description: By id instead., schema: {enum: [newest, oldest]}}
        - *limit
        - {name: cursor, in: query, description: '`cursor` of the previous page.', schema: {type: string}}
      returns: JobPage
  /v1/jobs/{id}:
    get:
      operationId: job
      summary: One job, in any status
      description: >-
        `content` and the responses in `failures` are null for the viewer token if `web.viewer_payloads` is false.
      parameters:
        - &id {name: id, in: path, required: true, schema: {type: integer, minimum: 1}}
      returns: JobView
  /v1/jobs/retry:
    post:
      operationId: retry
      summary: Make jobs due now that wait for a retry; each keeps its place in its entity's order
      description: *selection
      takes:
        properties:
          <<: *selected
          reset_attempts: {type: boolean, default: false, description: Also give them a new budget of attempts.}
      returns: Report
  /v1/jobs/cancel:
    post:
      operationId: cancelMany
      summary: Cancel pending, blocked or unrouted jobs; they are kept as discarded
      description: *selection
      takes: {properties: *selected}
      returns: Report
  /v1/jobs/erase:
    post:
      operationId: erase
      summary: Erase body, headers, entity key and responses of jobs
      description: >-
        This cannot be undone, and the jobs cannot be sent again. Needs `ids`, which `GET /v1/jobs` with `entity` finds,
        and `why` unless it is a dry run.
      takes:
        required: [ids]
        properties:
          <<: *selected
          discard: {type: boolean, default: false, description: Also discard and erase jobs that are not delivered.}
      returns: Report
  /v1/jobs/{id}/cancel:
    post:
      operationId: cancel
      summary: Cancel a pending, blocked, dead or unrouted job; it is kept as discarded
      parameters: [*id]
      takes: &reason {properties: {dry_run: *dry_run, why: *why, by: *by}}
      returns: Cancelled
  /v1/destinations/{name}/pause:
    post:
      operationId: pause
      summary: Stop every replica from sending to a destination; its jobs wait
      description: This replaces the reason and the end of an earlier pause.
      parameters:
        - &name {name: name, in: path, required: true, schema: {type: string}}
      takes:
        properties:
          for: {type: string, description: 'End the pause after this time, such as 30m, 2h or 7d.'}
          dry_run: *dry_run
          why: *why
          by: *by
      returns: &paused
        anyOf:
          - required: [destination, paused, changed]
            properties:
              destination: {type: string}
              paused: {type: boolean}
              changed: {type: boolean, description: False if it was not paused or already had this very pause.}
          - {$ref: '#/components/schemas/Forecast'}
  /v1/destinations/{name}/resume:
    post:
      operationId: resume
      summary: Let every replica send to a destination again
      parameters: [*name]
      takes:
        properties:
          now:
            type: boolean
            default: false
            description: >-
              Also end the waits of open circuit breakers and of a Retry-After: every replica sends one request within
              5 s, and more if it succeeds.
          dry_run: *dry_run
          why: *why
          by: *by
      returns: *paused
  /v1/destinations/{name}/ping:
    post:
      operationId: ping
      summary: Send one signed test delivery from the answering replica, even if the destination is paused
      parameters: [*name]
      takes: *reason
      returns: {anyOf: [{$ref: '#/components/schemas/Pinged'}, {$ref: '#/components/schemas/PingRequest'}]}
  /v1/replays:
    get:
      operationId: replays
      summary: The newest 100 replays and their progress, newest first
      returns:
        required: [replays]
        properties: {replays: {type: array, items: {$ref: '#/components/schemas/Replay'}}}
    post:
      operationId: replay
      summary: Send delivered jobs of a destination again, in the order of each entity
      description: >-
        Counts the jobs first, which takes about a second for each 100,000 finished jobs in the time range. The replicas
        then send them.
      takes:
        required: [destination]
        properties:
          destination: {type: string}
          topic: &pattern {type: string, description: 'A topic, or a pattern such as `order.*`.'}
          entity: {type: string, description: An entity key.}
          since: {type: string, description: 'Delivered since: ISO 8601, or an age such as 2h.'}
          until: {type: string, description: Delivered at or before this time. A date includes its day.}
          limit: {type: integer, minimum: 1, description: 'At most this many jobs, the oldest deliveries first.'}
          rate: {type: integer, minimum: 1, maximum: 100000, default: 100, description: Jobs per second.}
          dry_run: *dry_run
          why: *why
          by: *by
      returns:
        required: [plan, replay]
        properties:
          plan: {$ref: '#/components/schemas/Plan'}
          replay: {description: Null in a dry run., anyOf: [{$ref: '#/components/schemas/Replay'}, {type: 'null'}]}
  /v1/replays/{id}:
    get:
      operationId: replay_progress
      summary: One replay and its progress
      parameters: [*id]
      returns: Replay
  /v1/replays/{id}/stop:
    post:
      operationId: stop_replay
      summary: Stop a replay; its unsent jobs get back the status done
      parameters: [*id]
      takes: *reason
      returns: Replay
  /v1/route:
    post:
      operationId: route
      summary: Route unrouted jobs to the current subscribers of their topic
      description: One request routes about 1,000 jobs. Repeat it while `routed` is 1,000 or more.
      takes: {properties: {topic: *pattern, dry_run: *dry_run, why: *why, by: *by}}
      returns: Routed
  /v1/operations:
    get:
      operationId: operations
      summary: The newest 100 entries of the audit log, newest first
      parameters: [*destination]
      returns:
        required: [operations]
        properties: {operations: {type: array, items: {$ref: '#/components/schemas/Operation'}}}
  /v1/captures:
    get:
      operationId: captures
      summary: The captured tables, their subscribers and snapshots, and what is wrong with them
      returns: CaptureList

adds:
  Report:
    required: [more]
    properties:
      more:
        type: boolean
        description: The request has stopped at 1,000 jobs of its destination, so its numbers are lower bounds.
  DestinationView:
    required: [breaker, success_ratio]
    properties:
      breaker:
        deprecated: true
        description: >-
          The circuit breaker of the answering replica; null if that does not send to the destination. Use
          `status.condition.breaker`, which covers all replicas.
        enum: [closed, open, held, half_open, null]
      success_ratio:
        deprecated: true
        description: >-
          The share of the answering replica's attempts in the last hour that delivered; null without attempts. Use
          `status.last_hour.success_ratio`, which covers all replicas. With several databases, it is always null.
        type: [number, 'null']
        minimum: 0
        maximum: 1
  JobView:
    required: [history]
    properties:
      history:
        deprecated: true
        description: The newest 100 operations on the job, newest first. Use `shown.timeline`.
        type: array
        items: {$ref: '#/components/schemas/Operation'}
  ListedJob:
    properties:
      holds_lane: &by_key
        deprecated: true
        description: 'Only in a search by `key`. Use the key of the same name in `/v1/jobs/{id}`.'
        type: boolean
      redrive: *by_key
      behind: {<<: *by_key, type: [integer, 'null']}

components:
  securitySchemes:
    token: {type: http, scheme: bearer, description: 'The admin token, the read-only viewer token, or the token for endpoints.'}
  responses:
    Refused:
      description: >-
        400 for an invalid request, including misspelt parameters; 401 without a valid token; 403 for a token that does
        not open the route; 404 for a job or an endpoint that does not exist; 409 if the state of the outbox does not
        allow the operation; 413 for a body over 64 KiB; 429 after too many wrong tokens, or tests or resends of a
        tenant; 503 while the database is unreachable.
      content:
        application/json:
          schema:
            type: object
            required: [error]
            properties:
              error: {type: string, description: A message for people.}
              field: {type: string, description: 'The invalid field or parameter, on the routes for endpoints.'}
