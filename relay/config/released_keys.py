"""The settings that existed in old releases, which `shared_variables` needs for backward compatibility.

In those releases, one environment variable could both override a setting and supply the value of an `{env: NAME}`
reference. Do not add newer settings here: a variable that is used in a reference must never override them.
"""

_ADDED = (
    # Keys in the release with schema version 9
    """
    database database.connect_timeout_s database.dsn database.listen_dsn database.pool_size database.prepared_statements
    database.statement_timeout_s defaults defaults.connect_timeout_s defaults.deadline_s defaults.egress
    defaults.headers defaults.key_form defaults.max_in_flight defaults.on_dead defaults.permanent_statuses
    defaults.proxy defaults.rate_per_s defaults.retry defaults.signed defaults.tls destinations
    destinations.connect_timeout_s destinations.deadline_s destinations.egress destinations.headers
    destinations.insecure_http destinations.key_form destinations.key_suffix destinations.max_in_flight
    destinations.on_dead destinations.permanent_statuses destinations.proxy destinations.rate_per_s destinations.retry
    destinations.secrets destinations.signed destinations.tls destinations.topics destinations.url log log.format
    log.level registry registry.generation replica replica.drain_s replica.lease_s replica.name replica.notify
    replica.payload_budget_bytes replica.poll_s replica.skip_broken_destinations replica.termination_grace_s retention
    retention.attempt_s retention.batch retention.dead_s retention.done_s retention.sweep_s web web.admin_token web.host
    web.port web.viewer_token
    """,
    # Keys added by the release with schema version 32
    """
    database.connection_max_age_s database.password defaults.blocked_after_s defaults.connection_max_age_s
    defaults.failing_after_s defaults.max_in_flight_total defaults.pause_after_s defaults.rate_per_s_total
    defaults.retention destinations.auth destinations.blocked_after_s destinations.connection_max_age_s
    destinations.failing_after_s destinations.max_in_flight_total destinations.pause_after_s
    destinations.rate_per_s_total destinations.retention destinations.signatures replica.idle_poll_s tracing
    tracing.attempts web.metrics_destinations web.trusted_proxies web.trusted_user_header web.viewer_payloads
    """,
    # Keys added by the release with schema version 42
    """
    defaults.max_age_s destinations.filter destinations.latest_only destinations.max_age_s replica.connection_budget
    web.admin_path
    """,
    # Keys added by the release with schema version 44
    """
    endpoints endpoints.connect_timeout_s endpoints.deadline_s endpoints.disable_after_s endpoints.discard_after_s
    endpoints.egress endpoints.enabled endpoints.failing_after_s endpoints.insecure_http endpoints.keys
    endpoints.max_in_flight endpoints.max_in_flight_per_tenant endpoints.max_per_tenant endpoints.probe_cap_s
    endpoints.resends_per_hour endpoints.retry endpoints.reveal endpoints.rotation_overlap_s endpoints.signatures
    endpoints.tests_per_hour endpoints.tls endpoints.topics portal portal.accent portal.frame_ancestors portal.host
    portal.link_s portal.logo_file portal.name portal.port portal.requests_per_minute portal.return_url portal.session_s
    portal.url web.endpoints_token
    """,
)
#: The sections and keys that each release added, oldest release first. `destinations.url` means the `url` of any
#: destination.
KEYS_BY_RELEASE = tuple(frozenset(keys.split()) for keys in _ADDED)
