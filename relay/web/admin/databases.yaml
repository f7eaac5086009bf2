# What the API has with several databases, in the form of openapi.yaml. Every other path below /v1 gets `parameter`.
parameter:
  name: database
  in: path
  required: true
  description: The name of a database. An unknown one is answered with 404, and a path without it with 400.
  schema: {type: string, pattern: '^[a-z0-9][a-z0-9_-]{0,62}$'}
paths: {}
