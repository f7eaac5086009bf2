# What the API has with several databases, in the form of openapi.yaml. Every other path below /v1 gets `parameter`.
description: >-
  This relay has several databases. Ids and tenants count within one of them. The values of the answering replica, such
  as `breaker`, `success_ratio` and `minutes`, cover all its databases together.
parameter:
  name: database
  in: path
  required: true
  description: The name of a database. An unknown one is answered with 404, and a path without it with 400.
  schema: {type: string, pattern: '^[a-z0-9][a-z0-9_-]{0,62}$'}
paths:
  /v1/databases:
    get:
      operationId: listDatabases
      summary: All databases with their state, troubled ones first
      description: >-
        Answers after at most 4 s. Databases that are `awaited` are still being asked, so repeat the request. An answer
        is reused for 1 s for each 10 databases. The counts leave out the endpoints. A database that sleeps is
        not asked. It has `asleep`, the counts of its last sample and the findings of a recent visit, and its state
        is `asleep` unless it is troubled.
      returns: DatabaseList
