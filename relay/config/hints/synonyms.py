"""The names that other queues, HTTP clients and webhook services use for the relay's settings.

Each table maps a setting to its space-separated synonyms, without time unit suffixes. A dotted synonym such as
`retry.max` matches only `max` inside `retry`. For a setting that deletes data, list only synonyms that clearly imply
deletion.
"""

# Shared by `destinations`, `defaults` and `endpoints`. Each of these sections supports only some of the settings.
_DELIVERY = {
    "retry.max_attempts": "max_retries max_retry retries num_retries retry_count retry_limit attempts tries max_tries "
    "maximum_attempts max_retry_attempts max_deliver max_delivery_attempts max_receive_count retry.max retry.total",
    "retry.base_s": "backoff retry_backoff retry_delay retry_interval retry_wait initial_delay initial_interval "
    "initial_backoff min_backoff min_delay base_delay",
    "retry.factor": "multiplier backoff_multiplier backoff_coefficient",
    "retry.cap_s": "max_backoff backoff_max retry_backoff_max max_retry_delay max_interval maximum_interval "
    "retry.max_delay retry.max_wait",
    "retry": "retry_policy retry_config retry_schedule retry_strategy backoff_factor",
    "deadline_s": "timeout request_timeout read_timeout response_timeout http_timeout delivery_timeout time_limit",
    "connect_timeout_s": "connection_timeout open_timeout dial_timeout",
    "max_in_flight": "concurrency max_concurrency concurrency_limit max_concurrent max_concurrent_requests "
    "max_concurrent_dispatches parallelism workers max_workers threads max_connections pool_size",
    "max_in_flight_total": "global_concurrency global_limit",
    "rate_per_s": "rate rate_limit max_rate throttle limiter rps qps requests_per_second max_dispatches_per_second",
    "rate_per_s_total": "global_rate_limit",
    "max_age_s": "ttl message_ttl time_to_live expire_after expires expiration",
    "retention.done_s": "retention.ttl retention.max_age retention.days retention.period",
    "permanent_statuses": "permanent_status non_retryable_statuses non_retryable_status_codes",
    "success_statuses": "success_status success_codes expected_status",
    "on_dead": "dlq dead_letter dead_letter_queue dead_letter_policy",
    "url": "uri endpoint endpoint_url webhook_url target_url callback_url base_url host port",
    "success_when": "success_if success_body expected_body",
    "topics": "events event_types enabled_events filter_types subscriptions",
    "secrets": "secret signing_secret signing_key webhook_secret hmac_secret",
    "headers": "custom_headers extra_headers http_headers api_key user_agent",
    "auth": "authentication authorization credentials",
    "auth.bearer": "token bearer_token access_token",
    "auth.basic": "basic_auth",
    "auth.basic.username": "user",
    "auth.oauth2": "oauth",
    "proxy": "proxies proxy_url http_proxy https_proxy",
    "tls": "ssl mtls tls_config",
    "tls.ca_file": "ca ca_cert ca_bundle verify verify_ssl ssl_verify insecure_skip_verify",
    "tls.client_certificate_file": "cert cert_file client_cert client_cert_file client_certificate",
    "tls.client_key_file": "client_key tls.key tls.key_file",
    "tls.minimum_version": "min_version",
}

#: The synonym table of each top-level section.
SYNONYMS = {
    "defaults": _DELIVERY,
    "destinations": _DELIVERY,
    "endpoints": _DELIVERY,
    "database": {
        "dsn": "url uri connection_string conninfo host port user username dbname name sslmode",
        "pool_size": "pool max_connections max_conns max_pool_size",
        "connect_timeout_s": "connection_timeout",
        "statement_timeout_s": "query_timeout command_timeout",
        "connection_max_age_s": "max_age conn_max_age max_lifetime pool_recycle",
    },
    "replica": {
        "lease_s": "visibility_timeout lock_duration lease_duration ack_wait ack_deadline",
        "poll_s": "poll_interval polling_interval",
        "termination_grace_s": "shutdown_timeout grace_period shutdown_grace_period termination_grace_period",
    },
    "retention": {"done_s": "ttl max_age days period completed delivered", "batch": "batch_size"},
    "web": {"host": "bind address listen"},
}

#: Synonyms for unknown top-level keys. Such keys are also matched against the synonyms of `defaults` and `replica`.
TOP_LEVEL = {
    "destinations": "webhooks targets sinks receivers subscribers subscriptions queues",
    "database": "db postgres postgresql",
    "database.dsn": "dsn database_url db_url connection_string",
    "replica": "worker",
    "web": "server dashboard metrics",
    "web.host": "host",
    "web.port": "port",
    "log": "logging logger",
}
