name: Bug report
description: Report behavior that differs from the documentation.
labels: [bug]
body:
  - type: textarea
    id: happened
    attributes:
      label: What happened, and what did you expect?
      description: Paste log lines and error messages as text. Remove secrets and payloads.
    validations: {required: true}
  - type: textarea
    id: reproduce
    attributes:
      label: Steps to reproduce
      description: Include your configuration (without secrets), the INSERT and the receiver's response. If possible, reproduce the bug with `make dev`.
    validations: {required: true}
  - type: textarea
    id: check
    attributes:
      label: Output of `relay check` and `relay status`
      render: text
  - type: input
    id: versions
    attributes:
      label: Versions
      description: "The output of `relay --version`, and your versions of PostgreSQL, Python (or the container image) and any connection pooler."
    validations: {required: true}
