# The site of `make site`. Its pages are the repository's own, at their own paths, so that links work in both places.
site_name: Outbox relay
site_description: Delivers jobs from PostgreSQL to webhooks, in order for each entity
repo_url: !ENV REPOSITORY_URL # set by the release workflow
edit_uri: edit/main/
copyright: Apache-2.0
docs_dir: ../images # pages.py replaces its files
site_dir: ../../site
hooks: [pages.py]
strict: true
validation:
  nav: {omitted_files: info, not_found: warn, absolute_links: warn}
  links: {not_found: warn, absolute_links: warn, unrecognized_links: warn, anchors: warn}

theme:
  name: material
  font: false # nothing is loaded from elsewhere
  features: [content.code.copy, navigation.indexes, navigation.sections, navigation.top, search.highlight, search.suggest]
  palette:
    - {media: "(prefers-color-scheme: light)", scheme: default, primary: indigo, toggle: {icon: material/weather-night, name: Dark}}
    - {media: "(prefers-color-scheme: dark)", scheme: slate, primary: indigo, toggle: {icon: material/weather-sunny, name: Light}}

plugins:
  - search
  # Errors, alert rules and examples of earlier releases name these pages.
  - redirects:
      redirect_maps:
        docs/admin.md: docs/operate/dashboard.md
        docs/cli.md: docs/reference/cli.md
        docs/configuration.md: docs/reference/configuration.md
        docs/deploy/aws.md: docs/deploy/clouds.md#aws
        docs/deploy/azure.md: docs/deploy/clouds.md#azure
        docs/deploy/google-cloud.md: docs/deploy/clouds.md#google-cloud
        docs/events.md: docs/operate/events.md
        docs/kubernetes.md: docs/deploy/kubernetes.md
        docs/metrics.md: docs/reference/metrics.md
        docs/operate/databases.md: docs/deploy/several-databases.md
        docs/operations.md: docs/operate/alerts.md
        docs/producers/python.md: docs/produce/python.md
        docs/questions.md: docs/concepts.md
        docs/receivers.md: docs/receive/README.md
        docs/receivers/python.md: docs/receive/python.md
        docs/testing.md: docs/produce/testing.md
        docs/tracing.md: docs/operate/tracing.md

markdown_extensions:
  - tables
  - sane_lists
  - md_in_html
  - pymdownx.superfences
  - pymdownx.highlight
  - toc:
      permalink: true
      # The same anchors as on GitHub.
      slugify: !!python/object/apply:pymdownx.slugs.slugify {kwds: {case: lower}}

# A folder stands for those of its pages that are not listed above it.
nav:
  - Home: README.md
  - Start:
      - docs/getting-started.md
      - docs/produce/customer-webhooks.md
      - docs/concepts.md
  - Produce:
      - docs/produce/
  - Receive:
      - docs/receive/
  - Deploy:
      - docs/deploy/small.md
      - docs/deploy/
      - schema/README.md
      - charts/relay/README.md
  - Operate:
      - docs/operate/
  - Reference:
      - docs/reference/
  - Design:
      - ARCHITECTURE.md
      - docs/design/evidence.md
      - docs/design/
  - Trust:
      - docs/stability.md
      - SECURITY.md
      - CHANGELOG.md
  - Contribute:
      - CONTRIBUTING.md
