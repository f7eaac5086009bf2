apiVersion: v2
name: relay
description: Transactional outbox for PostgreSQL that delivers webhooks with signatures, retries and per-entity ordering
type: application
version: 1.23.0
appVersion: "1.23.0"
kubeVersion: ">=1.27.0-0"
keywords: [outbox, postgresql, transactional-outbox, webhooks]
maintainers:
  - name: The outbox relay authors
annotations:
  artifacthub.io/category: streaming-messaging
  artifacthub.io/license: Apache-2.0
