# The site of `make site`. Its pages are the repository's own, at their own paths, so that links work in both places.
site_name: Outbox relay
site_description: A transactional outbox for PostgreSQL that delivers events to webhooks, with per-entity ordering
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
  logo: relay/web/admin/static/icon.svg
  favicon: relay/web/admin/static/icon.svg
  font: false # nothing is loaded from elsewhere
  # Without navigation.sections and navigation.expand, only the current page's section is expanded.
  features: [content.code.copy, navigation.footer, navigation.top, search.highlight, search.suggest]
  palette:
    - {media: "(prefers-color-scheme: light)", scheme: default, primary: indigo, toggle: {icon: material/weather-night, name: Dark}}
    - {media: "(prefers-color-scheme: dark)", scheme: slate, primary: indigo, toggle: {icon: material/weather-sunny, name: Light}}

extra_css: [docs/site/site.css]

plugins:
  # Do not enable the stemmer: it applies to the index but not to queries, so many words would stop matching.
  - search:
      # Split at punctuation, but keep names such as max_attempts and version numbers whole. pages.py adds stop words.
      # The query word "job" also matches as a prefix, and rare matches outrank the rest of the query. Therefore, drop
      # "job_" from constraint names, and split "jobs_failing" and "job's".
      separator: '[\s\-,:;!?=\[\]()"/{}]+|\.(?!\d)|&\w+;|\bjob_(?=[a-z]+_)|(?<=\bjobs)_|''s\b'
      fields:
        title: {boost: 12.0} # with the default of 1000, one common word in a heading outranks any match in the text

markdown_extensions:
  - admonition
  - tables
  - sane_lists
  - md_in_html
  - pymdownx.superfences
  - pymdownx.highlight: {pygments_lang_class: true} # site.css selects blocks by language
  - toc:
      permalink: true
      # The same anchors as on GitHub.
      slugify: !!python/object/apply:pymdownx.slugs.slugify {kwds: {case: lower}}

# The first three sections cover the core, so pages about optional features belong in the fourth.
# A folder stands for its pages that are listed nowhere else.
nav:
  - Start:
      - README.md
      - docs/getting-started.md
      - docs/concepts.md
      - docs/produce/README.md
      - docs/receive/README.md
      - docs/deploy/small.md
      - docs/operate/README.md
  - Integrate:
      - Languages and frameworks:
          - docs/produce/psql.md
          - docs/produce/psycopg.md
          - docs/produce/asyncpg.md
          - docs/produce/sqlalchemy.md
          - docs/produce/django.md
          - docs/produce/fastapi.md
          - docs/produce/python.md
          - docs/produce/node.md
          - docs/produce/java.md
          - docs/produce/dotnet.md
          - docs/produce/go.md
          - docs/produce/ruby.md
          - docs/produce/rails.md
          - docs/produce/php.md
      - docs/produce/once.md
      - docs/produce/testing.md
      - docs/produce/strict-mode.md
      - docs/produce/moving.md
      - Example receivers:
          - docs/receive/flask.md
          - docs/receive/fastapi.md
          - docs/receive/django.md
          - docs/receive/express.md
          - docs/receive/spring.md
          - docs/receive/go.md
          - docs/receive/rails.md
      - docs/receive/python.md
      - docs/receive/developing.md
      - docs/receive/signatures.md
      - docs/receive/deduplication.md
      - docs/receive/credentials.md
      - docs/receive/
  - Run:
      - docs/operate/retries-and-timeouts.md
      - docs/operate/runbook.md
      - Deployment:
          - docs/deploy/installing.md
          - docs/deploy/same-container.md
          - docs/deploy/cron.md
          - docs/deploy/database.md
          - docs/deploy/managed-postgresql.md
          - schema/README.md
          - docs/deploy/application.md
          - docs/deploy/rollouts.md
          - docs/deploy/pull-requests.md
          - docs/deploy/sizing.md
          - docs/deploy/kubernetes.md
          - docs/deploy/chart-examples.md
          - docs/deploy/clouds.md
          - docs/deploy/upgrading.md
          - docs/deploy/
      - Monitoring:
          - docs/operate/dashboard.md
          - docs/operate/timeline.md
          - docs/operate/status.md
          - docs/operate/alerts.md
          - docs/operate/events.md
          - docs/operate/tracing.md
      - Operations:
          - docs/operate/jobs.md
          - docs/operate/dead-letters.md
          - docs/operate/replay.md
          - docs/operate/backfill.md
          - docs/operate/retention.md
          - docs/operate/backup.md
          - docs/operate/failover.md
          - docs/operate/
  - Optional features:
      - docs/produce/timers.md
      - docs/operate/rules.md
      - docs/produce/bodies.md
      - docs/receive/responses.md
      - Change data capture:
          - docs/produce/triggers.md
          - docs/produce/own-triggers.md
          - docs/produce/mirroring.md
          - docs/operate/captures.md
          - docs/reference/captures.md
          - docs/reference/query-captures.md
      - Customer webhooks:
          - docs/produce/customer-webhooks.md
          - docs/produce/endpoints.md
          - docs/produce/portal.md
          - docs/produce/resending.md
          - docs/produce/schemas.md
          - docs/operate/endpoints.md
          - docs/deploy/endpoint-proxy.md
          - docs/produce/moving-endpoints.md
      - Multiple databases:
          - docs/deploy/several-databases.md
          - docs/deploy/merging-relays.md
          - docs/deploy/moving-tenants.md
          - docs/deploy/citus.md
      - Sleeping databases:
          - docs/deploy/sleeping-databases.md
          - docs/produce/waking.md
      - docs/produce/
  - Reference:
      - docs/produce/contract.md
      - docs/reference/
      - charts/relay/README.md
      - Releases:
          - CHANGELOG.md
          - docs/stability.md
      - Performance and security:
          - docs/design/performance.md
          - docs/design/compare.md
          - docs/design/evidence.md
          - docs/design/faults.md
          - docs/reference/threat-model.md
          - .github/SECURITY.md
      - Design and contributing:
          - ARCHITECTURE.md
          - CONTRIBUTING.md
          - docs/development.md
          - tests/README.md
          - docs/design/
