# The schemas of the API's responses in the release c051702, from its OpenAPI document. They allow further keys.
components:
  schemas:
    Error:
      type: object
      required: [error]
      properties:
        error: {type: string}
    Time:
      type: [string, 'null']
      format: date-time
    Overview:
      type: object
      required: [here, cap, destinations, lanes, unrouted, replicas]
      properties:
        here: {type: string}
        cap: {type: integer}
        destinations:
          type: array
          items: {$ref: '#/components/schemas/DestinationView'}
        lanes:
          type: array
          items: {$ref: '#/components/schemas/WaitingLane'}
        unrouted: {type: integer}
        replicas:
          type: array
          items:
            type: object
            required: [name, connected_s]
            properties:
              name: {type: string}
              connected_s:
                type: [number, 'null']
    DestinationView:
      type: object
      required: [status, breaker, success_ratio]
      properties:
        status: {$ref: '#/components/schemas/DestinationStatus'}
        breaker:
          enum: [closed, open, held, half_open, paused, null]
        success_ratio:
          type: [number, 'null']
          minimum: 0
          maximum: 1
    DestinationStatus:
      type: object
      required: [name, registered, retired, paused_why, due, oldest_due_age_s, later, running, blocked, blocked_more,
        dead, standing_lanes, done_per_s]
      properties:
        name: {type: string}
        registered: {type: boolean}
        retired: {type: boolean}
        paused_why:
          type: [string, 'null']
        due: {type: integer}
        oldest_due_age_s:
          type: [number, 'null']
        later: {type: integer}
        running: {type: integer}
        blocked: {type: integer}
        blocked_more: {type: boolean}
        dead: {type: integer}
        standing_lanes: {type: integer}
        done_per_s: {type: number}
    WaitingLane:
      type: object
      required: [destination, entity_key, holder, why, behind, age_s]
      properties:
        destination: {type: string}
        entity_key: {type: string}
        holder: {type: integer}
        why:
          enum: [dead, paused, backoff, scheduled, running, due]
        behind: {type: integer}
        age_s: {type: number}
    Traffic:
      type: object
      required: [replica, minutes]
      properties:
        replica: {type: string}
        minutes:
          type: array
          minItems: 60
          maxItems: 60
          items:
            type: object
            required: [ago, delivered, failed, p50_s, p95_s]
            properties:
              ago: {type: integer, minimum: 0, maximum: 59}
              delivered: {type: integer}
              failed: {type: integer}
              p50_s:
                type: [number, 'null']
              p95_s:
                type: [number, 'null']
    Letters:
      type: object
      required: [letters, after]
      properties:
        letters:
          type: array
          items: {$ref: '#/components/schemas/Letter'}
        after:
          type: [string, 'null']
    Jobs:
      type: object
      required: [jobs]
      properties:
        jobs:
          type: array
          items: {$ref: '#/components/schemas/Letter'}
    Letter:
      type: object
      required: [id, destination, topic, entity_key, status, holds_lane, redrive, attempts, finished_at, error,
        behind]
      properties:
        id: {type: integer}
        destination:
          type: [string, 'null']
        topic: {type: string}
        entity_key:
          type: [string, 'null']
        status: {$ref: '#/components/schemas/Status'}
        holds_lane: {type: boolean}
        redrive: {type: boolean}
        attempts: {type: integer}
        finished_at: {$ref: '#/components/schemas/Time'}
        error:
          type: [string, 'null']
        behind:
          type: [integer, 'null']
    Status:
      enum: [pending, running, blocked, done, dead, discarded, unrouted]
    Report:
      type: object
      required: [verb, dry_run, matched, changed, marked, refused, overtaken, left, destinations, reasons]
      properties:
        verb:
          enum: [redrive, discard]
        dry_run: {type: boolean}
        matched: {type: integer}
        changed: {type: integer}
        marked: {type: integer, sent with Relay-Redrive.: null}
        refused: {type: integer}
        overtaken: {type: integer, allowed with `force`.: null}
        left: {type: integer, or changed by somebody else meanwhile.: null}
        destinations:
          type: object
          additionalProperties: {type: integer}
        reasons:
          type: array
          items: {type: string}
    Cancelled:
      type: object
      required: [id, destination, entity_key, was]
      properties:
        id: {type: integer}
        destination:
          type: [string, 'null']
        entity_key:
          type: [string, 'null']
        was: {$ref: '#/components/schemas/Status'}
    Paused:
      type: object
      required: [destination, paused, changed]
      properties:
        destination: {type: string}
        paused: {type: boolean}
        changed: {type: boolean}
    Opened:
      type: object
      required: [shown, behind, history]
      properties:
        shown:
          type: object
          required: [why, job, content]
          properties:
            why: {type: string}
            job: {$ref: '#/components/schemas/Job'}
            content:
              type: object
              required: [text, base64, headers]
              properties:
                text:
                  type: [string, 'null']
                base64:
                  type: [string, 'null']
                headers:
                  type: object
                  additionalProperties: {type: string}
        behind:
          type: [integer, 'null']
        history:
          type: array
          items: {$ref: '#/components/schemas/Operation'}
    Job:
      type: object
      required: [id, destination, topic, entity_key, idempotency_key, status, priority, attempts, claims, max_attempts,
        holds_lane, redrive, created_at, scheduled_at, run_at, finished_at, locked_by, locked_until, content_type,
        traceparent, body_bytes, due_in_s, lease_left_s, registered, paused_why, ahead, holder, operation, failures]
      properties:
        id: {type: integer}
        destination:
          type: [string, 'null']
        topic: {type: string}
        entity_key:
          type: [string, 'null']
        idempotency_key: {type: string}
        status: {$ref: '#/components/schemas/Status'}
        priority: {type: integer}
        attempts: {type: integer}
        claims: {type: integer}
        max_attempts:
          type: [integer, 'null']
        holds_lane: {type: boolean}
        redrive: {type: boolean}
        created_at: {$ref: '#/components/schemas/Time'}
        scheduled_at: {$ref: '#/components/schemas/Time'}
        run_at: {$ref: '#/components/schemas/Time'}
        finished_at: {$ref: '#/components/schemas/Time'}
        locked_by:
          type: [string, 'null']
        locked_until: {$ref: '#/components/schemas/Time'}
        content_type: {type: string}
        traceparent:
          type: [string, 'null']
        body_bytes: {type: integer}
        due_in_s: {type: number}
        lease_left_s:
          type: [number, 'null']
        registered: {type: boolean}
        paused_why:
          type: [string, 'null']
        ahead: {type: integer}
        holder:
          oneOf:
          - {type: 'null'}
          - type: object
            required: [id, status, attempts, max_attempts, due_in_s, locked_by, finished_at, detail]
            properties:
              id: {type: integer}
              status: {$ref: '#/components/schemas/Status'}
              attempts: {type: integer}
              max_attempts:
                type: [integer, 'null']
              due_in_s: {type: number}
              locked_by:
                type: [string, 'null']
              finished_at: {$ref: '#/components/schemas/Time'}
              detail:
                type: [string, 'null']
        operation:
          oneOf:
          - {type: 'null'}
          - type: object
            required: [at, actor, verb, why]
            properties:
              at: {$ref: '#/components/schemas/Time'}
              actor: {type: string}
              verb: {type: string}
              why:
                type: [string, 'null']
        failures:
          type: array
          items:
            type: object
            required: [claim, attempt, failed_at, replica, error_class, status, duration_s, detail, trace_id, response,
              response_base64]
            properties:
              claim: {type: integer}
              attempt: {type: integer}
              failed_at: {$ref: '#/components/schemas/Time'}
              replica: {type: string}
              error_class: {type: string}
              status:
                type: [integer, 'null']
              duration_s: {type: number}
              detail: {type: string}
              trace_id:
                type: [string, 'null']
              response:
                type: [string, 'null']
              response_base64:
                type: [string, 'null']
    Operations:
      type: object
      required: [operations]
      properties:
        operations:
          type: array
          items: {$ref: '#/components/schemas/Operation'}
    Operation:
      type: object
      required: [id, at, actor, verb, destination, job_id, detail]
      properties:
        id: {type: integer}
        at: {$ref: '#/components/schemas/Time'}
        actor: {type: string}
        verb: {type: string}
        destination:
          type: [string, 'null']
        job_id:
          type: [integer, 'null']
        detail: {type: object}
