apiVersion: v2
name: relay
description: Delivers jobs from PostgreSQL to webhooks - signed, retried, in order for each entity
type: application
version: 0.1.0
appVersion: "0.1.0"
kubeVersion: ">=1.27.0-0"
keywords: [outbox, postgresql, transactional-outbox, webhooks]
home: https://github.com/OWNER/outbox-relay
sources: [https://github.com/OWNER/outbox-relay]
maintainers:
  - name: The outbox relay authors
    url: https://github.com/OWNER/outbox-relay
annotations:
  artifacthub.io/category: streaming-messaging
  artifacthub.io/license: Apache-2.0
  artifacthub.io/links: |
    - name: Kubernetes guide
      url: https://github.com/OWNER/outbox-relay/blob/main/docs/deploy/kubernetes.md
    - name: Changelog
      url: https://github.com/OWNER/outbox-relay/blob/main/CHANGELOG.md
