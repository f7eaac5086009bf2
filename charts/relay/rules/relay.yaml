# Prometheus alerts for the relay. See docs/operate/alerts.md for what each alert means and how to respond.
# The rules sum counters, but take the maximum of sampled gauges because every replica reports the same values.
# Every rule keeps the namespace and job labels, so multiple relay deployments can share one Prometheus.
# Rules on per-database metrics also keep the database label.
groups:
  - name: relay
    rules:
      - alert: RelayReplicaAbsent
        expr: |
          group by (namespace, job) (last_over_time(relay_build_info[1d]))
            unless group by (namespace, job) (relay_build_info)
            or absent(relay_build_info)
        for: 5m
        labels:
          severity: critical
        annotations:
          summary: Prometheus cannot scrape any replica{{ with $labels.job }} of {{ . }}{{ end }}; deliveries may have stopped

      - alert: RelayNoProgress
        expr: max by (namespace, job, database, instance, loop) (relay_loop_behind_seconds) > 120
        for: 1m
        labels:
          severity: critical
        annotations:
          summary: Background task {{ $labels.loop }} on {{ $labels.instance }}{{ with $labels.database }} for database {{ . }}{{ end }} has made no progress for {{ $value | humanizeDuration }}

      - alert: RelayDatabaseUnread
        # One polling replica is enough. A replica that has never polled reports +Inf, so restarts do not clear the alert.
        # For a sleeping database, both ages start counting only when a periodic visit is overdue.
        # The second clause covers a single sleeping database, which has no background task for RelayNoProgress to watch.
        expr: |
          min by (namespace, job, database) (relay_database_looked_age_seconds) > 120
            or min by (namespace, job, database) (relay_sample_age_seconds{database=""}) > 120
              and on (namespace, job, database) relay_database_asleep
              unless on (namespace, job, database) relay_pool_limit
        for: 3m
        labels:
          severity: critical
        annotations:
          summary: No replica is polling {{ with $labels.database }}database {{ . }}{{ else }}the database{{ end }}, so its jobs are not being delivered

      - alert: RelayDatabaseListFaulty
        # Critical, because RelayDatabaseUnread cannot fire for a database that the replicas have not discovered.
        expr: max by (namespace, job, reason) (relay_database_list_faults) > 0
        for: 5m
        labels:
          severity: critical
        annotations:
          summary: A replica cannot load {{ if eq $labels.reason "row" }}some rows of {{ end }}the database list, so jobs in some databases may not be delivered

      - alert: RelayDatabaseLeftUnfinished
        expr: sum by (namespace, job) (increase(relay_databases_abandoned_total[15m])) > 0
        labels:
          severity: warning
        annotations:
          summary: A database with unfinished jobs was removed from the database list; see the database_left log event for its name

      - alert: RelayDatabaseReadOnly
        # A planned switchover uses the same setting, and should finish within the 10 minutes.
        # The minimum lets any replica resolve the alert, because the others may not have visited a sleeping database yet.
        expr: min by (namespace, job, database) (relay_database_read_only) > 0
        for: 10m
        labels:
          severity: warning
        annotations:
          summary: '{{ with $labels.database }}Database {{ . }}{{ else }}The database{{ end }} is read-only, so applications cannot insert jobs; check its free disk space, or finish the switchover'

      - alert: RelayBacklogOld
        # `(others)` groups many databases, so one pause must not silence it. Its age already excludes paused destinations.
        # The urgent age excludes low-priority backlogs that are shrinking. If it is not scraped, the overall age applies.
        expr: |
          max by (namespace, job, database, destination) (relay_backlog_urgent_age_seconds or relay_backlog_age_seconds) > 300
            unless on (namespace, job, database, destination)
              max by (namespace, job, database, destination) (relay_destination_paused{database!="(others)"}) > 0
        for: 5m
        labels:
          severity: critical
        annotations:
          summary: The oldest due job for {{ $labels.destination }}{{ with $labels.database }} in database {{ . }}{{ end }} is {{ $value | humanizeDuration }} old

      - alert: RelayBacklogLate
        # Covers jobs that are not due because an earlier job of their entity blocks them. RelayBacklogOld covers due jobs.
        # The 5m range matches RelayBacklogOld's `for`, so a backlog that shrinks intermittently still fires one of the two.
        expr: |
          max by (namespace, job, database, destination) (relay_backlog_lateness_seconds) > 900
            unless max by (namespace, job, database, destination) (min_over_time(relay_backlog_urgent_age_seconds[5m]) or relay_backlog_age_seconds) > 300
        for: 10m
        labels:
          severity: warning
        annotations:
          summary: The oldest unfinished job for {{ $labels.destination }}{{ with $labels.database }} in database {{ . }}{{ end }} is {{ $value | humanizeDuration }} overdue

      - alert: RelayDeadLettersGrowing
        expr: sum by (namespace, job, database, destination) (increase(relay_jobs_dead_total[15m])) > 0
        labels:
          severity: warning
        annotations:
          summary: Jobs for {{ $labels.destination }}{{ with $labels.database }} in database {{ . }}{{ end }} have become dead letters

      - alert: RelayLanesBlocked
        # The age gauge is frozen while a database sleeps, so also fire if an entity stays blocked for 15 minutes of sleep.
        expr: |
          (
            max by (namespace, job, database, destination, reason) (relay_lanes_age_seconds{reason=~"backoff|dead"}) > 900
              or clamp_min(max by (namespace, job, database, destination, reason) (relay_lanes_age_seconds{reason=~"backoff|dead"}), 900)
                and on (namespace, job, database) min by (namespace, job, database) (min_over_time(relay_database_asleep{database!="(others)"}[15m])) == 1
                and on (namespace, job, database) relay_database_asleep offset 15m
          )
            and on (namespace, job, database, destination, reason) max by (namespace, job, database, destination, reason) (relay_lanes_blocked) > 0
        for: 5m
        labels:
          severity: warning
        annotations:
          summary: Entities for {{ $labels.destination }}{{ with $labels.database }} in database {{ . }}{{ end }} have been blocked for up to {{ $value | humanizeDuration }} ({{ $labels.reason }})

      - alert: RelayLeasesLost
        expr: sum by (namespace, job, database) (increase(relay_leases_lost_total[15m])) + sum by (namespace, job, database) (increase(relay_jobs_fenced_total[15m])) > 0
        labels:
          severity: warning
        annotations:
          summary: Running replicas lost leases{{ with $labels.database }} in database {{ . }}{{ end }}; receivers may get duplicates

      - alert: RelayLaneHealed
        expr: sum by (namespace, job, database) (increase(relay_lanes_healed_total[15m])) > 0
        labels:
          severity: warning
        annotations:
          summary: A stuck entity{{ with $labels.database }} in database {{ . }}{{ end }} was unblocked automatically; this indicates a bug in the relay

      - alert: RelayEventsLost
        expr: sum by (namespace, job) (increase(relay_events_lost_total[15m])) > 0
        labels:
          severity: warning
        annotations:
          summary: Relay events could not be written to the outbox, so subscribers will not receive them

      - alert: RelayEndpointsUnusable
        # Caused by the relay's configuration, never by a customer's outage.
        expr: sum by (namespace, job, database) (increase(relay_endpoint_unusable_total[15m])) > 0
        labels:
          severity: warning
        annotations:
          summary: A replica cannot deliver to some customer endpoints{{ with $labels.database }} in database {{ . }}{{ end }}, usually because an encryption key is missing from endpoints.keys

      - alert: RelayProxyDown
        # Endpoints are not marked as failing during a proxy outage, so RelayEndpointsFailing does not cover this case.
        expr: sum by (namespace, job) (relay_endpoint_proxy_down) > 0
        for: 2m
        labels:
          severity: critical
        annotations:
          summary: The endpoint proxy is failing health checks on {{ $value }} replicas; customer webhooks are delayed

      - alert: RelayEndpointsFailing
        # Fires if most enabled endpoints are failing, or if newly failing tenants outnumber deliveries. The second clause
        # is needed because most endpoints may be idle for hours, and an idle endpoint cannot fail.
        # Fewer than five failing tenants could be a coincidence. Databases are summed because each may have one tenant.
        expr: |
          sum by (namespace, job) (max by (namespace, job, database) (relay_tenants_failing)) >= 5
            and on (namespace, job)
              sum by (namespace, job) (max by (namespace, job, database) (relay_endpoints{state="failing"}))
                > sum by (namespace, job) (max by (namespace, job, database) (relay_endpoints{state="active"}))
          or sum by (namespace, job) (max by (namespace, job, database) (relay_tenants_newly_failing)) >= 5
            and on (namespace, job)
              sum by (namespace, job) (max by (namespace, job, database) (relay_tenants_newly_failing))
                > 3600 * sum by (namespace, job) (rate(relay_endpoint_jobs_total{outcome="delivered"}[5m]))
        for: 10m
        labels:
          severity: critical
        annotations:
          summary: Endpoints are failing for {{ $value }} tenants at the same time; check the relay's outbound network

      - alert: RelayVacuumHeldBack
        # Blocking vacuum, as a backup does, is harmless until dead rows accumulate or transaction id wraparound nears.
        expr: |
          max by (namespace, job, database, holder) (relay_vacuum_holder) > 5e4
            or max by (namespace, job, database, holder) (relay_vacuum_holder) and on (namespace, job, database)
              max by (namespace, job, database) (relay_vacuum_horizon) > 1e9
        for: 1m
        labels:
          severity: warning
        annotations:
          summary: Vacuum of the job table{{ with $labels.database }} in database {{ . }}{{ end }} is blocked by {{ $labels.holder }}, which slows down deliveries; run `relay status` for the SQL to end the transaction or drop the replication slot

      - alert: RelayDestinationFailing
        # The breaker and backlog alerts miss errors such as 401: the breaker stays closed, and jobs in backoff are not due.
        # Recent deliveries suppress the alert, because a destination can recover and fail again between two samples.
        # The offset ignores deliveries from before the failure, which would otherwise delay the alert.
        expr: |
          max by (namespace, job, database, destination) (relay_destination_failing) > 0
            unless (
              max by (namespace, job, database, destination) (increase(relay_jobs_delivered_total{database!="(others)", destination!="(others)"}[2m])) > 0
                and max by (namespace, job, database, destination) (relay_destination_failing offset 2m) > 0)
        for: 5m
        labels:
          severity: critical
        annotations:
          summary: All deliveries to {{ $labels.destination }}{{ with $labels.database }} in database {{ . }}{{ end }} are failing; run `relay status` to see the error

      - alert: RelayTopicFailing
        # max_over_time keeps the alert active if the gauge is briefly missing, as during a restart.
        expr: max by (namespace, job, database, destination, topic) (max_over_time(relay_topic_failing[2m])) > 0
        for: 5m
        labels:
          severity: warning
        annotations:
          summary: Jobs with topic {{ $labels.topic }} keep failing for {{ $labels.destination }}{{ with $labels.database }} in database {{ . }}{{ end }}

      - alert: RelayBreakerOpen
        expr: max by (namespace, job, destination) (relay_breaker_state{reason=~"half_open|open"}) > 0
        for: 5m
        labels:
          severity: warning
        annotations:
          summary: A replica's circuit breaker for {{ $labels.destination }} is open after repeated failures; retries are delayed until a probe request succeeds

      - alert: RelayDestinationPaused
        expr: max by (namespace, job, database, destination) (relay_destination_paused) > 0
        for: 1m
        labels:
          severity: warning
        annotations:
          summary: Destination {{ $labels.destination }} is paused{{ with $labels.database }} in database {{ . }}{{ end }}; its jobs will wait until it is resumed

      - alert: RelayUnroutedGrowing
        expr: max by (namespace, job, database) (delta(relay_jobs_unrouted[15m])) > 0 or max by (namespace, job, database) (relay_jobs_unrouted) >= 5000 # a capped count stops growing at 5000
        labels:
          severity: warning
        annotations:
          summary: Unrouted jobs are accumulating{{ with $labels.database }} in database {{ . }}{{ end }} because no destination subscribes to their topics

      - alert: RelayOrphanedJobs
        expr: |
          max by (namespace, job, database, destination) (relay_jobs_orphaned) > 0
            or max by (namespace, job, database, destination) (relay_backlog_due) > 0 unless on (namespace, job, destination) relay_slots_limit
        for: 15m
        labels:
          severity: warning
        annotations:
          summary: Jobs{{ with $labels.database }} in database {{ . }}{{ end }} are waiting for destination {{ $labels.destination }}, which is unregistered, retired, or not configured on any replica

      - alert: RelayTimersOverdue
        expr: max by (namespace, job, database) (relay_timers_lateness_seconds) > 60
        for: 5m
        labels:
          severity: warning
        annotations:
          summary: A timer{{ with $labels.database }} in database {{ . }}{{ end }} is {{ $value | humanizeDuration }} overdue

      - alert: RelayTimersSetAside
        # max_over_time keeps the alert active if the gauge is briefly missing, as during a restart.
        expr: max by (namespace, job, database) (max_over_time(relay_timers_set_aside[5m])) > 0
        labels:
          severity: warning
        annotations:
          summary: Timers{{ with $labels.database }} in database {{ . }}{{ end }} could not fire because their jobs were rejected; run `relay timer list --set-aside` to see the errors

      - alert: RelayCaptureStuck
        expr: max by (namespace, job, database) (relay_captures_lag_seconds) > 60
        for: 5m
        labels:
          severity: warning
        annotations:
          summary: A query capture{{ with $labels.database }} in database {{ . }}{{ end }} is {{ $value | humanizeDuration }} behind; run `relay capture` to see why

      - alert: RelayConfigurationRefused
        expr: max by (namespace, job) (relay_config_outdated) > 0
        for: 5m
        labels:
          severity: warning
        annotations:
          summary: The configuration on disk is invalid; replicas are still using the previous configuration

      - alert: RelayReplicasDisagree
        # No `for` is needed, because the gauge already allows time for a rollout.
        # max_over_time keeps the alert active if the gauge is briefly missing, as during a restart.
        expr: max by (namespace, job, database, destination) (max_over_time(relay_destination_disagreement[5m])) > 0
        labels:
          severity: critical
        annotations:
          summary: Replicas are using different URLs or signing secrets to deliver jobs for {{ $labels.destination }}{{ with $labels.database }} in database {{ . }}{{ end }}

      - alert: RelayPollingOnly
        # `(others)` usually includes a database that has just woken and is not listening yet, so require a LISTEN failure.
        expr: |
          min by (namespace, job, database) (relay_listen_connected) < 1
            unless on (namespace, job, database) (
              relay_database_asleep{database="(others)"}
                unless on (namespace, job, database) increase(relay_listen_failures_total[10m]) > 0
            )
        for: 10m
        labels:
          severity: warning
        annotations:
          summary: A replica cannot receive NOTIFY{{ with $labels.database }} from database {{ . }}{{ end }}; new jobs are delayed until the next poll

      - alert: RelayClockDiffers
        expr: max by (namespace, job, database) (abs(relay_clock_offset_seconds)) > 60
        for: 5m
        labels:
          severity: warning
        annotations:
          summary: Clock skew between a replica and {{ with $labels.database }}database {{ . }}{{ else }}the database{{ end }} exceeds one minute
