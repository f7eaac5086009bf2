"""The configuration sections, as pydantic models that define each setting's type, default and limits.

Destination settings are in `relay.config.destinations`. Each field's docstring is published as its description in
docs/reference/configuration.md.
"""

import socket
from collections.abc import Mapping
from typing import Annotated, Any, Literal, Self

from pydantic import AfterValidator, BaseModel, ConfigDict, Field, PrivateAttr, model_validator

from relay.config.client_parameters import indicates_pooler
from relay.config.dsn import client_parameters, current_dsn, dsn_address, has_password, has_port
from relay.config.secrets import Secret
from relay.config.url import validate_trace_url, validate_wake_url
from relay.config.value_types import (
    Dsn,
    HeaderName,
    Network,
    Number,
    Port,
    Seconds,
    SecondsOrZero,
    SecretReference,
    Token,
    regex_validator,
)
from relay.errors import ConfigError
from relay.model.database_identity import DatabaseIdentity, IdentityDsn, Provider
from relay.rules.payload_budget import DEFAULT_BYTES

#: A replica briefly connects to each sleeping database to check for work (a "visit"). These limit its concurrent visits
#: to one database server. Retries of failed visits are limited separately.
MAX_CONCURRENT_VISITS, MAX_CONCURRENT_RETRIES = 4, 2


class Section(BaseModel):
    """The base of all sections: frozen, and without unknown keys."""

    model_config = ConfigDict(frozen=True, extra="forbid", hide_input_in_errors=True)

    @model_validator(mode="before")
    @classmethod
    def _empty_is_default(cls, data: Any) -> Any:
        """Accepts a section such as `retry:` whose keys are all commented out."""
        return {} if data is None else data


class DatabaseSection(Section):
    """Connection settings for the PostgreSQL database that contains the `outbox` schema.

    If you use `databases`, this section contains the settings that all databases share.
    """

    dsn: Dsn | None = None
    """PostgreSQL (libpq) connection string. Required unless `databases` is set. If it contains a password, it must come
    from a secret reference or an environment variable. Percent-encode (`%XX`) all password characters other than
    letters and digits, or set `password` instead. A referenced file is reread for each new connection. A SQLAlchemy
    driver name, as in `postgresql+psycopg://`, is ignored. So are the URL parameters that only configure a Rails or
    Prisma client, such as `pool` and `schema`. See docs/deploy/database.md."""
    password: SecretReference | None = None
    """Password for `dsn` and `listen_dsn`, without percent-encoding. A referenced file is reread for each new
    connection, so you can rotate the password without a restart."""
    identity: Provider | None = None
    """Use this cloud provider's IAM authentication instead of `password`. It applies to every connection string that
    does not contain a password, and requires the package extra of the same name. See docs/deploy/clouds.md."""
    aws_role_arn: (
        Annotated[str, regex_validator(r"arn:[a-z-]+:iam::[0-9]{12}:role/[!-~]{1,576}", "the ARN of a role")] | None
    ) = None
    """IAM role to assume for database authentication. Requires `identity: aws`. Default: the role of the relay
    process."""
    azure_client_id: (
        Annotated[str, regex_validator(r"[0-9A-Fa-f]{8}(-[0-9A-Fa-f]{4}){3}-[0-9A-Fa-f]{12}", "a client id")] | None
    ) = None
    """Client ID of the managed identity to use for database authentication. Requires `identity: azure`. Default: the
    identity of the relay process."""
    listen_dsn: Dsn | None = None
    """Connection string for LISTEN. Set it if `dsn` points to a connection pooler in transaction mode, such as
    PgBouncer. Default: `dsn`."""
    capture_dsn: Dsn | None = None
    """Connection string of the user who owns the tables in `captures`, in the same database. It is used only to create,
    change or remove a capture, so other commands work without its secret. `password` does not apply. Default: `dsn`."""
    roles: bool | None = None
    """Whether the first migration uses the relay's server-wide roles, or installs for a single login. By default, it
    uses them if possible, but stops if they may belong to someone else."""
    pool_size: Annotated[int, Field(ge=2, le=100), Number] = 4
    """Connection pool size per replica, excluding the LISTEN connection. The portal uses a separate pool of the same
    size."""
    prepared_statements: bool = True
    """Whether to use prepared statements. Set to `false` if your connection pooler does not support them. A
    parameter in `dsn` that indicates a pooler, such as `pgbouncer=true`, also turns them off."""
    connect_timeout_s: Seconds = 5.0
    """Timeout for opening a database connection. The timeout for fetching an `identity` token is twice this value."""
    connection_max_age_s: Seconds = 3_600.0
    """Maximum lifetime of a database connection, randomly reduced by up to 10%."""
    statement_timeout_s: Seconds = 30.0
    """Timeout for each SQL statement that the relay runs."""
    sleep_after_s: Seconds | None = None
    """Idle time after which a replica closes all its connections so that the database can sleep. The replica reconnects
    when a job that it knows about is due, when it receives a wake request, and every `visit_s`. Default: never."""
    visit_s: Seconds = 300.0
    """How often a replica reconnects to a sleeping database to check for jobs (a visit). A job inserted without a wake
    request can be delayed by this long. For `relay run --until-idle`, this is the expected interval between runs and
    the default time limit of a run."""
    max_awake: Annotated[int, Field(ge=1, le=10_000), Number] = 16
    """Maximum number of databases per server that a replica keeps awake at the same time. Additional databases wait
    their turn. Applies only if `sleep_after_s` is set."""
    connection_reserve: Annotated[int, Field(ge=0, le=100_000), Number] | None = None
    """Number of connections per server to leave free for applications when you use `databases`. A replica does not open
    an additional database if that would use the reserve. Default: 10% of `max_connections`, with a replica's first
    three databases on each server exempt. If you set a value, only the first database is exempt. Set to 0 to disable
    the check."""
    _name: str = PrivateAttr(default="")
    _address: Mapping[str, str] = PrivateAttr(default={})
    _prefix: str = PrivateAttr(default="database.")

    @property
    def name(self) -> str:
        """The database's name in the `databases` section, or "" in a single-database configuration."""
        return self._name

    @property
    def sleeps(self) -> bool:
        """Whether a replica disconnects from the database when idle."""
        return self.sleep_after_s is not None

    @property
    def uses_prepared_statements(self) -> bool:
        """Whether `prepared_statements` is true and no client parameter in `dsn` indicates a pooler."""
        parameters = client_parameters(self.dsn.get_secret_value()) if self.dsn else []
        return self.prepared_statements and not any(map(indicates_pooler, parameters))

    @property
    def max_server_connections(self) -> int:
        """A replica's maximum connections to one server if `sleep_after_s` is set, excluding the web interface."""
        return self.max_awake * (self.pool_size + 1) + MAX_CONCURRENT_VISITS + MAX_CONCURRENT_RETRIES

    @property
    def connection_key(self) -> object:
        """A comparison key: two sections with equal keys can use the same connections.

        Secrets from files are compared by file name instead of by value, because each new connection rereads the file.
        """
        secrets = [secret and (secret.file or secret) for secret in (self.dsn, self.password, self.listen_dsn)]
        return secrets, [dsn_address(secret) for secret in (self.dsn, self.listen_dsn) if secret], self._address

    def bind(self, name: str, address: Mapping[str, str], prefix: str) -> Self:
        """Binds this section to one database of a multi-database configuration, and returns `self`.

        `address` overrides libpq parameters. `prefix` is the key path prefix of the database's settings, for error
        messages.
        """
        self._name, self._address, self._prefix = name, address, prefix
        return self

    def setting_path(self, key: Literal["dsn", "listen_dsn", "capture_dsn"]) -> str:
        """Returns the full path of the setting that supplies this database's `key`, for error messages."""
        return self._prefix + key

    def as_user(self, user: str | None) -> Self:
        """Returns settings that connect to the same database as `user`. libpq must look up that user's password."""
        return (
            self if user is None else self.model_copy().bind(self._name, {**self._address, "user": user}, self._prefix)
        )

    def current_dsn(self) -> str:
        """Returns `dsn` with its password or IAM `identity`, after rereading any secret files. Raises ConfigError."""
        return self._build_dsn(self.dsn, self._address)

    def current_listen_dsn(self) -> str:
        """Like `current_dsn`, but for the LISTEN connection."""
        address = dict(self._address)
        # A port from the `databases.listed` query belongs to the connection pooler, which `listen_dsn` must bypass.
        if self.listen_dsn and any(has_port(dsn) for dsn in (self.dsn, self.listen_dsn) if dsn):
            address.pop("port", None)
        return self._build_dsn(self.listen_dsn or self.dsn, address)

    def current_capture_dsn(self) -> str:
        """Like `current_dsn`, but for the owner of the captured tables."""
        if self.capture_dsn is None:
            return self.current_dsn()
        return self._add_identity(current_dsn(self.capture_dsn, None, self._address, self.setting_path("capture_dsn")))

    def _build_dsn(self, dsn: Secret | None, address: Mapping[str, str]) -> str:
        if dsn is None:
            raise ConfigError("the configuration has several databases; choose one with --database")
        key = self.setting_path("listen_dsn" if dsn is self.listen_dsn else "dsn")
        return self._add_identity(current_dsn(dsn, self.password, address, key))

    def _add_identity(self, text: str) -> str:
        if self.identity is None or has_password(text):
            return text
        identity = DatabaseIdentity(self.identity, 2 * self.connect_timeout_s, self.aws_role_arn, self.azure_client_id)
        return IdentityDsn(text, identity)


class ReplicaSection(Section):
    """Settings for each replica (a relay process)."""

    name: Annotated[str, regex_validator(r"[!-~]{1,200}", "up to 200 visible ASCII characters")] = Field(
        default_factory=socket.gethostname
    )
    """Name that identifies the replica in leases, logs and metrics. Default: the host name."""
    lease_s: Seconds = 60.0
    """Lease duration: how long a replica's claim on a job remains valid without renewal. Must be more than 5 s longer
    than every `deadline_s`."""
    poll_s: Seconds = 1.0
    """Maximum polling interval for due jobs when NOTIFY is not in use."""
    idle_poll_s: Seconds = 5.0
    """Maximum polling interval for due jobs when NOTIFY is in use. It limits the delay for jobs that become due without
    a notification. If it is less than `poll_s`, `poll_s` is used."""
    notify: bool = True
    """Use LISTEN/NOTIFY to wake replicas when a job is inserted, as long as notifications do not slow down commits. Set
    to `false` if producers use two-phase commit, because PostgreSQL does not allow NOTIFY with PREPARE TRANSACTION."""
    drain_s: Seconds = 25.0
    """How long a replica waits for in-flight requests during a graceful shutdown before it releases the remaining jobs.
    If you do not set it, the default is extended to cover the longest `deadline_s`, and capped to fit within
    `termination_grace_s`."""
    termination_grace_s: Seconds = 40.0
    """Your platform's shutdown grace period: how long it waits for the process to exit before killing it. The minimum
    is 10 s, which is Docker's default."""
    skip_broken_destinations: bool = False
    """If `true`, a replica skips destinations whose configuration is invalid, and their jobs wait. If `false`, an
    invalid destination prevents the replica from starting."""
    payload_budget_bytes: Annotated[int, Field(ge=1_048_576, le=1 << 40), Number] = DEFAULT_BYTES
    """Maximum total size of the large payloads in a replica's memory, in bytes. The minimum is 1 MiB, which is the
    maximum size of one payload. If you do not set it, the default is lowered to fit the replica's memory limit. Run
    `relay check` to see the effective value."""
    connection_budget: Annotated[int, Field(ge=8, le=1_000_000), Number] | None = None
    """Maximum number of HTTP connections per replica, active or idle, across all receivers. If endpoints are
    configured, half of the connections are reserved for them. Default: one connection per 256 KiB of memory, up to
    16,384. The replica raises its soft limit on open files as needed, and reduces the budget if the hard limit is too
    low. Run `relay check` to see the effective value."""

    @property
    def has_explicit_drain(self) -> bool:
        """Whether `drain_s` is set explicitly. `Settings.shutdown_deadlines` computes the effective drain time."""
        return "drain_s" in self.model_fields_set

    @property
    def explicit_payload_budget(self) -> int | None:
        """`payload_budget_bytes` if set explicitly. `relay.config.memory` computes the effective budget."""
        return self.payload_budget_bytes if "payload_budget_bytes" in self.model_fields_set else None


class RetentionSection(Section):
    """Automatic cleanup: how long old jobs and attempts are kept, and how quickly they are deleted."""

    done_s: SecondsOrZero = 86_400.0
    """How long to keep delivered and discarded jobs. At 500 jobs per second, one day of history is 43 million rows. Set
    to 0 to delete each job as soon as it is delivered. This reduces database writes, but you cannot look up or replay
    deleted jobs."""
    dead_s: Seconds | None = None
    """How long to keep dead letters. Older dead letters are deleted even if nobody has reviewed them, which unblocks
    their entities' later jobs. By default they are kept indefinitely, except that an endpoint's dead letters expire
    after `endpoints.discard_after_s`. Does not apply to registered destinations that are missing from this
    configuration, unless they are retired."""
    attempt_s: Seconds = 7 * 86_400.0
    """How long to keep records of failed attempts. A dead letter keeps the record of its last attempt, without the
    response. Response bodies are cleared earlier if their job is deleted. If services share the database, the longest
    value applies."""
    batch: Annotated[int, Field(ge=1, le=100_000), Number] = 1_000
    """Maximum number of rows to delete per statement."""
    sweep_s: Seconds = 5.0
    """Interval between maintenance runs, which reclaim expired leases, delete old rows and update gauges. When there is
    nothing to do, the interval for deletion and gauges is up to 12 times longer."""


class RegistrySection(Section):
    """The registry is the database table of destinations and their topics. `relay sync` updates it."""

    generation: Annotated[int, Field(ge=0, le=2**63 - 1), Number] = 0
    """Version number of the deployment. `relay sync` rejects a number lower than the stored one, so increasing it with
    each rollout prevents an old deployment from overwriting a newer one. Do not set it with Helm, because rollbacks
    would fail."""


_UrlPath = Annotated[
    str,
    regex_validator(
        r"(/[A-Za-z0-9_~-][A-Za-z0-9._~-]*)+/?",
        "a path such as /relay/admin, without a host: each segment must begin with / and contain only A-Z a-z 0-9 . "
        "_ ~ -",
    ),
    AfterValidator(lambda path: path.removesuffix("/")),
]


class WebSection(Section):
    """The replica's HTTP server, which serves health checks and metrics.

    If you set an access token, it also serves the dashboard and API under `/admin`.
    """

    host: str = Field(default="127.0.0.1", min_length=1, max_length=255)
    """Address to listen on. The default accepts only local connections. In Kubernetes, use `0.0.0.0` or `::`."""
    port: Port = 0
    """Port to listen on. The default, 0, disables the server to avoid port conflicts between replicas on the same
    machine. Use `{env: PORT}` to read the port from an environment variable; an unset variable means 0."""
    metrics_destinations: Annotated[int, Field(ge=0, le=100_000), Number] = 500
    """Maximum number of destinations that get their own label value in metrics. The remaining destinations are
    aggregated as `(others)`."""
    metrics_databases: Annotated[int, Field(ge=0, le=100_000), Number] = 100
    """Maximum number of databases that get their own label value in metrics. The remaining databases are aggregated as
    `(others)`. With more than 10 destinations, this limit is reduced proportionally."""
    admin_token: Token | None = None
    """Token that grants full access to the dashboard and API. All tokens must be at least 20 characters long."""
    viewer_token: Token | None = None
    """Token that grants read-only access to the dashboard and API."""
    endpoints_token: Token | None = None
    """Token that lets your application manage its tenants' endpoints through the API. It does not grant access to other
    API routes or to the dashboard."""
    wake_token: Token | None = None
    """Token that lets your application wake a sleeping database with `POST /wake`. It grants no other access."""
    wake_url: Annotated[str, AfterValidator(validate_wake_url)] | None = None
    """URL of the running replicas' HTTP server, such as `http://relay:8080`. CLI commands, `relay portal` and replicas
    that are shutting down send wake requests to this URL. Requires `wake_token`. See
    docs/deploy/sleeping-databases.md."""
    admin_path: _UrlPath = "/admin"
    """Public path of the dashboard behind a reverse proxy, such as `/relay/admin`. It is used in links, redirects and
    the session cookie. The server accepts requests under both this path and `/admin`, so the proxy can forward to
    either."""
    viewer_payloads: bool = True
    """Whether the viewer token grants access to payloads, headers and receiver responses."""
    trusted_user_header: HeaderName | None = None
    """Header in which a single sign-on (SSO) proxy passes the username for the audit log. The header is ignored unless
    the request comes from an address in `trusted_proxies`."""
    trusted_proxies: tuple[Network, ...] = ()
    """IP addresses or networks of the proxies that may set `trusted_user_header`, such as `10.0.0.0/8`."""


class TracingSection(Section):
    """OpenTelemetry tracing for delivery attempts. Enable it with the standard `OTEL_*` environment variables."""

    attempts: Literal["linked", "child"] = "linked"
    """`linked` starts a new trace for each attempt and links it to the producer's span. `child` continues the
    producer's trace, so a single trace covers the transaction, its deliveries and the receiver."""
    keys: bool = False
    """Whether spans include the job's entity key and idempotency key. These keys may contain personal data."""
    statements: bool = True
    """Whether to create spans for the SQL statements that claim jobs and record their outcomes. Each span starts a
    separate trace."""
    url: Annotated[str, AfterValidator(validate_trace_url)] | None = None
    """URL template for links from the dashboard to your trace viewer. Use `{trace_id}` as the placeholder for the trace
    ID."""


class LogSection(Section):
    """Logging settings. Logs are written to standard error."""

    level: Literal["debug", "info", "warning", "error"] = "info"
    """Minimum severity to log."""
    format: Literal["auto", "json", "text"] = "auto"
    """Log format. `auto` uses text on a terminal, and otherwise JSON with one object per line."""
