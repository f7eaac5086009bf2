version: 2
updates:
  - package-ecosystem: github-actions
    directory: /
    schedule: {interval: weekly}
    cooldown: {default-days: 7}
    groups: {actions: {patterns: ["*"]}}
  - package-ecosystem: docker
    directory: /
    schedule: {interval: weekly}
    cooldown: {default-days: 7}
  - package-ecosystem: docker-compose
    directory: /
    schedule: {interval: weekly}
    cooldown: {default-days: 7}
  # One request for all, because every requirements file must pin the same versions. `make requirements UPGRADE=1` does
  # the same by hand.
  - package-ecosystem: pip
    directories: [/, /requirements, /benchmarks/peers]
    schedule: {interval: weekly}
    cooldown: {default-days: 7}
    groups: {python: {patterns: ["*"]}}
