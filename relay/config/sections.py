"""The sections of the configuration and every key in them: type, default, limits and meaning.

`relay.config.destinations` has those of destinations. The text below a key is its description in
docs/reference/configuration.md.
"""

import socket
from collections.abc import Mapping
from typing import Annotated, Any, Literal, Self

from pydantic import AfterValidator, BaseModel, ConfigDict, Field, PrivateAttr, model_validator

from relay.config.dsn import address_of, current_dsn, has_password, has_port
from relay.config.secrets import Secret
from relay.config.url import replicas_url, viewer_url
from relay.config.value_types import (
    Dsn,
    HeaderName,
    Network,
    Number,
    Port,
    Reference,
    Seconds,
    SecondsOrZero,
    Token,
    matching,
)
from relay.errors import ConfigError
from relay.model.login import DatabaseIdentity, IdentityDsn, Provider

#: How many databases of one server a replica visits at a time, and how many more whose last visit failed.
VISITS_AT_ONCE, RETRIES_AT_ONCE = 4, 2


class Section(BaseModel):
    """The base of all sections: frozen, and without unknown keys."""

    model_config = ConfigDict(frozen=True, extra="forbid", hide_input_in_errors=True)

    @model_validator(mode="before")
    @classmethod
    def _empty_is_default(cls, data: Any) -> Any:
        """Accept a section such as `retry:` whose keys are all commented out."""
        return {} if data is None else data


class DatabaseSection(Section):
    """The PostgreSQL database that contains the `outbox` schema. With `databases`, what all of them have in common."""

    dsn: Dsn | None = None
    """Connection string for libpq. A password is accepted only by reference or from the environment. Percent-encode
    (`%XX`) each character of the password that is not a letter or digit, or leave the password out and set
    `password`. A file is read again for each new connection. The driver in SQLAlchemy's `postgresql+psycopg://` is
    ignored. Required, unless `databases` is set."""
    password: Reference | None = None
    """Password for `dsn` and `listen_dsn`, not encoded. A file is read again for each new connection, so a rotated
    password needs no restart."""
    identity: Provider | None = None
    """Log in with tokens of this cloud's identity in place of `password` (docs/deploy/clouds.md). It serves
    each connection string that has no password of its own, and needs the extra of the same name."""
    aws_role_arn: (
        Annotated[str, matching(r"arn:[a-z-]+:iam::[0-9]{12}:role/[!-~]{1,576}", "the ARN of a role")] | None
    ) = None
    """With `identity: aws`: a role to assume for the login. Default: the process's own."""
    azure_client_id: (
        Annotated[str, matching(r"[0-9A-Fa-f]{8}(-[0-9A-Fa-f]{4}){3}-[0-9A-Fa-f]{12}", "a client id")] | None
    ) = None
    """With `identity: azure`: the client id of a managed identity. Default: the process's own."""
    listen_dsn: Dsn | None = None
    """Connection string for LISTEN, needed if `dsn` leads to a pooler in transaction mode. Default: `dsn`."""
    pool_size: Annotated[int, Field(ge=2, le=100), Number] = 4
    """Connections of each replica, not counting the one that listens. The portal has as many of its own."""
    prepared_statements: bool = True
    """Set to `false` behind a pooler that does not support prepared statements."""
    connect_timeout_s: Seconds = 5.0
    """Time limit for opening a connection. The wait for a token of `identity` may take twice as long."""
    connection_max_age_s: Seconds = 3_600.0
    """How long a connection is used, less a random share of up to a tenth."""
    statement_timeout_s: Seconds = 30.0
    """Time limit for each SQL statement of the relay."""
    sleep_after_s: Seconds | None = None
    """Time without work after which a replica closes all its connections to the database. It comes back for a job
    whose time it knows, after a wake request, and for a visit. Default: never."""
    visit_s: Seconds = 300.0
    """Time between two visits of a sleeping database. A job without a wake request can wait this long. Also the time
    between two runs of `relay run --until-idle`, and their default time limit."""
    max_awake: Annotated[int, Field(ge=1, le=10_000), Number] = 16
    """With `sleep_after_s`: how many databases of one server a replica keeps awake at a time. The others take turns."""
    connection_reserve: Annotated[int, Field(ge=0, le=100_000), Number] | None = None
    """With `databases`: how many of a server's connections must stay free for a replica to open a further database on
    it. A number that you set holds from the replica's second database on that server, and 0 turns this off. Default: a
    tenth of the server's `max_connections`, from the fourth database on."""
    _name: str = PrivateAttr(default="")
    _address: Mapping[str, str] = PrivateAttr(default={})
    _prefix: str = PrivateAttr(default="database.")

    @property
    def name(self) -> str:
        """The name that the section `databases` gives to this database; empty for a single database."""
        return self._name

    @property
    def sleeps(self) -> bool:
        """Whether a replica disconnects from the database while it has no work."""
        return self.sleep_after_s is not None

    @property
    def server_connections(self) -> int:
        """How many connections a replica has to one server at most if its databases sleep, not counting web pages."""
        return self.max_awake * (self.pool_size + 1) + VISITS_AT_ONCE + RETRIES_AT_ONCE

    @property
    def place(self) -> object:
        """A value that is equal for two sections that can share connections.

        Credentials in a file may differ, because the file is read again.
        """
        secrets = [each and (each.file or each) for each in (self.dsn, self.password, self.listen_dsn)]
        return secrets, [address_of(each) for each in (self.dsn, self.listen_dsn) if each], self._address

    def of(self, name: str, address: Mapping[str, str], prefix: str) -> Self:
        """Make this the section of one of several databases.

        `address` replaces parameters of libpq, and the paths of the database's own keys begin with `prefix`.
        """
        self._name, self._address, self._prefix = name, address, prefix
        return self

    def path(self, key: Literal["dsn", "listen_dsn"]) -> str:
        """Return the setting that gives this database its `key`, for a message."""
        return self._prefix + key

    def as_user(self, user: str | None) -> Self:
        """Return the section for another user of the same database, whose password libpq has to find."""
        return self if user is None else self.model_copy().of(self._name, {**self._address, "user": user}, self._prefix)

    def current_dsn(self) -> str:
        """Return `dsn` with the password, as their files contain them now, or with `identity`. Raises ConfigError."""
        return self._current(self.dsn, self._address)

    def current_listen_dsn(self) -> str:
        """Like `current_dsn`, for the connection that listens."""
        address = dict(self._address)
        # A listed port is that of the pooler, which `listen_dsn` is there to bypass.
        if self.listen_dsn and any(has_port(each) for each in (self.dsn, self.listen_dsn) if each):
            address.pop("port", None)
        return self._current(self.listen_dsn or self.dsn, address)

    def _current(self, dsn: Secret | None, address: Mapping[str, str]) -> str:
        if dsn is None:
            raise ConfigError("the configuration has several databases; choose one with --database")
        text = current_dsn(dsn, self.password, address, self.path("listen_dsn" if dsn is self.listen_dsn else "dsn"))
        if self.identity is None or has_password(text):
            return text
        identity = DatabaseIdentity(self.identity, 2 * self.connect_timeout_s, self.aws_role_arn, self.azure_client_id)
        return IdentityDsn(text, identity)


class ReplicaSection(Section):
    """One relay process."""

    name: Annotated[str, matching(r"[!-~]{1,200}", "up to 200 visible ASCII characters")] = Field(
        default_factory=socket.gethostname
    )
    """Name of the replica in leases, logs and metrics. Default: the host's name."""
    lease_s: Seconds = 60.0
    """How long a claim is valid unless it is renewed. Must be greater than every `deadline_s` + 5 s."""
    poll_s: Seconds = 1.0
    """Longest time between two polls for due jobs while inserts do not wake the replica."""
    idle_poll_s: Seconds = 5.0
    """Longest time between two polls for due jobs while inserts wake the replica by NOTIFY. It bounds the delay of jobs
    that no NOTIFY announces. Less than `poll_s` counts as `poll_s`."""
    notify: bool = True
    """Whether inserts wake replicas by NOTIFY, while that slows no commits. PostgreSQL does not allow NOTIFY together
    with PREPARE TRANSACTION."""
    drain_s: Seconds = 25.0
    """How long a stopping replica lets requests in flight finish before it releases the remaining jobs. Unless it is
    set, it grows with the longest `deadline_s`, and shrinks to fit into `termination_grace_s`."""
    termination_grace_s: Seconds = 40.0
    """Time after which the platform kills a stopping process. At least 10 s, which is what Docker gives."""
    skip_broken_destinations: bool = False
    """Whether a replica starts without the destinations whose configuration is invalid; their jobs wait. If
    `false`, the replica does not start."""
    payload_budget_bytes: Annotated[int, Field(ge=1_048_576, le=1 << 40), Number] = 256 * 1_048_576
    """Maximum size of all payloads in flight together. At least 1 MiB, the size of the largest payload."""
    connection_budget: Annotated[int, Field(ge=8, le=1_000_000), Number] | None = None
    """Maximum number of connections to all receivers together, busy or idle; endpoints, if configured, get half.
    Default: one for each 256 KiB of memory, at most 16,384. The replica raises its soft limit of open files for them,
    and has fewer if the hard limit is too low. `relay check` shows the result."""

    @property
    def sets_drain(self) -> bool:
        """Whether `drain_s` is set. The drain that a replica uses is in `Settings.stop_times`."""
        return "drain_s" in self.model_fields_set


class RetentionSection(Section):
    """How long finished work is kept, and how fast it is deleted."""

    done_s: SecondsOrZero = 86_400.0
    """Age at which done and discarded jobs are deleted. At 500 jobs/s, one day is 43 million rows. 0 deletes each job
    as soon as it is delivered: the database writes less, but the job can no longer be looked up or sent again."""
    dead_s: Seconds | None = None
    """Age at which dead letters are deleted, whether anyone has seen them or not; this unblocks the later jobs of their
    entities. Default: never, but `endpoints.discard_after_s` ends those of endpoints."""
    attempt_s: Seconds = 7 * 86_400.0
    """Age at which records of failed attempts are deleted. A dead letter keeps its last one, without the response."""
    batch: Annotated[int, Field(ge=1, le=100_000), Number] = 1_000
    """Maximum number of rows that one statement deletes."""
    sweep_s: Seconds = 5.0
    """Pause between two rounds of maintenance: expired leases, retention and gauges. While there
    is nothing to do, retention and gauges pause up to 12 times as long."""


class RegistrySection(Section):
    """The registry is the table of destinations and their topics, which `relay sync` writes to the database."""

    generation: Annotated[int, Field(ge=0, le=2**63 - 1), Number] = 0
    """Number of the rollout. If you increase it each time, an old deployment cannot undo a newer one, because
    `relay sync` refuses a lower number. Leave it out with Helm, whose rollback would then fail."""


_UrlPath = Annotated[
    str,
    matching(
        r"(/[A-Za-z0-9_~-][A-Za-z0-9._~-]*)+/?",
        "a path such as /relay/admin, without a host: each part begins with / and has only A-Z a-z 0-9 . _ ~ -",
    ),
    AfterValidator(lambda path: path.removesuffix("/")),
]


class WebSection(Section):
    """The replica's HTTP server: health checks, metrics and, if a token is set, the dashboard and API below /admin."""

    host: str = Field(default="127.0.0.1", min_length=1, max_length=255)
    """Address to listen on. The default is reachable from this machine only; in Kubernetes, set `0.0.0.0` or `::`."""
    port: Port = 0
    """Port to listen on. 0 turns the server off, so that two replicas on one machine do not compete for a port.
    `{env: PORT}` takes it from a variable, and means 0 where that is not set."""
    metrics_destinations: Annotated[int, Field(ge=0, le=100_000), Number] = 500
    """Maximum number of destinations with time series of their own. The metrics add up the others as `(others)`."""
    metrics_databases: Annotated[int, Field(ge=0, le=100_000), Number] = 100
    """The same for `databases`. With more than 10 destinations, proportionally fewer databases have their own."""
    admin_token: Token | None = None
    """Token that allows everything in the dashboard and the API. Each token needs at least 20 characters."""
    viewer_token: Token | None = None
    """Token for read access to the dashboard and the API."""
    endpoints_token: Token | None = None
    """Token with which an application manages its tenants' endpoints through the API. It opens no other route, and not
    the dashboard."""
    wake_token: Token | None = None
    """Token with which an application wakes a sleeping database by `POST /wake`. It opens nothing else."""
    wake_url: Annotated[str, AfterValidator(replicas_url)] | None = None
    """Address that leads to `port` of the running replicas, such as `http://relay:8080`. Commands, `relay portal` and a
    stopping replica send wake requests there, with `wake_token` (docs/deploy/sleeping-databases.md)."""
    admin_path: _UrlPath = "/admin"
    """Path of the dashboard as browsers see it behind a reverse proxy, such as `/relay/admin`. Links, redirects and the
    cookie use it. Requests are accepted below this path and below `/admin`, so the proxy may pass on either."""
    viewer_payloads: bool = True
    """Whether the viewer token shows payloads, headers and the receivers' responses."""
    trusted_user_header: HeaderName | None = None
    """Header in which a proxy with single sign-on names the user for the audit log. It is ignored unless the request
    comes from `trusted_proxies`."""
    trusted_proxies: tuple[Network, ...] = ()
    """Addresses or networks of these proxies, such as `10.0.0.0/8`."""


class TracingSection(Section):
    """The spans of attempts. The standard `OTEL_*` variables turn them on."""

    attempts: Literal["linked", "child"] = "linked"
    """`linked` starts a trace for each attempt, with a link to the producer's span. `child` continues the producer's
    trace, so that one trace has the transaction, its deliveries and the receiver."""
    keys: bool = False
    """Whether a job's spans have its entity key and idempotency key, which can be personal data."""
    statements: bool = True
    """Whether claims and settles have spans, each in a trace of its own."""
    url: Annotated[str, AfterValidator(viewer_url)] | None = None
    """Address of a trace in your viewer, with `{trace_id}` for its id. The dashboard links to it."""


class LogSection(Section):
    """The log, which is written to standard error."""

    level: Literal["debug", "info", "warning", "error"] = "info"
    """Lowest severity that is logged."""
    format: Literal["auto", "json", "text"] = "auto"
    """`auto` writes text to a terminal, and one JSON object a line to anything else."""
