"""`Settings`, the immutable root of the configuration. Invalid destinations can be skipped and reported separately."""

from collections.abc import Callable, Mapping, Sequence
from dataclasses import replace
from typing import Any, Self

from pydantic import Field, PrivateAttr, model_validator
from pydantic_settings import BaseSettings, PydanticBaseSettingsSource, SettingsConfigDict

from relay.config.captures import CaptureSettings, CaptureTopic
from relay.config.destinations import Defaults, DestinationSettings
from relay.config.endpoints.section import EndpointsSection
from relay.config.errors import ConfigOrigin, KeyPath, KeyProblem
from relay.config.multidb.section import DatabasesSection
from relay.config.offline import is_undecided
from relay.config.portal import PortalSection, resolve_portal
from relay.config.resolve import (
    resolve_destination,
    resolve_endpoints,
    resolve_requests,
    resolve_retry,
    resolve_tokens,
    resolve_wake_token,
)
from relay.config.secrets import Secret
from relay.config.sections import (
    DatabaseSection,
    LogSection,
    RegistrySection,
    ReplicaSection,
    RetentionSection,
    TracingSection,
    WebSection,
)
from relay.config.value_types import Name
from relay.model import destination as model
from relay.model.captures import Declared
from relay.model.endpoints import PREFIX, EndpointPolicy
from relay.model.multidb import WakeAddress
from relay.model.portal import PortalPolicy
from relay.rules.grace_period import SETTLE_MARGIN_S, ShutdownDeadlines, shutdown_deadlines

# The number of databases that `databases.listed` returns is unknown at startup, so a replica reserves file descriptors
# for this many.
_ASSUMED_LISTED_DATABASES = 256


class Settings(BaseSettings):
    """The root of the settings tree. It reads no files or environment variables; `relay.config.load` does that."""

    model_config = SettingsConfigDict(
        env_prefix="RELAY_",
        env_nested_delimiter="_",
        env_nested_max_split=1,
        frozen=True,
        extra="forbid",
        hide_input_in_errors=True,
    )

    database: DatabaseSection
    databases: DatabasesSection = DatabasesSection()
    replica: ReplicaSection = Field(default_factory=ReplicaSection)
    retention: RetentionSection = RetentionSection()
    registry: RegistrySection = RegistrySection()
    web: WebSection = WebSection()
    tracing: TracingSection = TracingSection()
    log: LogSection = LogSection()
    defaults: Defaults = Defaults()
    destinations: dict[Name, DestinationSettings] = Field(default={})
    captures: dict[CaptureTopic, CaptureSettings] = Field(default={})
    endpoints: EndpointsSection = EndpointsSection()
    portal: PortalSection = PortalSection()
    _origin: ConfigOrigin = PrivateAttr(default_factory=ConfigOrigin)
    _broken: tuple[KeyProblem, ...] = PrivateAttr(default=())
    _files: frozenset[str] | None = PrivateAttr(default=None)

    @classmethod
    def settings_customise_sources(
        cls,
        settings_cls: type[BaseSettings],
        init_settings: PydanticBaseSettingsSource,
        env_settings: PydanticBaseSettingsSource,
        dotenv_settings: PydanticBaseSettingsSource,
        file_secret_settings: PydanticBaseSettingsSource,
    ) -> tuple[PydanticBaseSettingsSource, ...]:
        """Stop pydantic from reading the process's environment."""
        del settings_cls, env_settings, dotenv_settings, file_secret_settings
        return (init_settings,)

    @model_validator(mode="before")
    @classmethod
    def _inherit_defaults(cls, data: Any) -> Any:
        given = {key: value for key, value in data.items() if value is not None}
        if isinstance(destinations := given.get("destinations"), dict):
            defaults = given.get("defaults", {})
            given["destinations"] = {name: _merge_defaults(defaults, section) for name, section in destinations.items()}
        return {"database": {}} | given

    def set_origin(self, origin: ConfigOrigin, broken: tuple[KeyProblem, ...] = ()) -> Self:
        """Records where these settings were read from, and the problems of any skipped destinations. Returns `self`."""
        self._origin, self._broken, self._files = origin, broken, None
        return self

    def for_database(self, database: DatabaseSection) -> Self:
        """Returns a copy whose `database` is replaced, for a command that targets one of several databases."""
        return self.model_copy(update={"database": database})

    @property
    def origin(self) -> ConfigOrigin:
        """Where the settings were read from: the file, line numbers and environment variables."""
        return self._origin

    def files(self) -> frozenset[str]:
        """Returns the files to watch for a reload: the configuration, secret files and the destinations' TLS files."""
        if self._files is None:  # cached, because a running replica calls this every few seconds
            tls_files = (
                value
                for tls in (self.defaults.tls, *(section.tls for section in self.destinations.values()))
                for key, value in tls
                if key.endswith("_file") and value
            )
            self._files = frozenset({*tls_files, *self._origin.secret_files, *filter(None, [self._origin.file])})
        return self._files

    def resolved_destinations(self) -> tuple[model.Destination, ...]:
        """Returns every destination as a `model.Destination`, with its secrets and headers read and validated.

        Raises ConfigError with one line per unusable secret, header or file. If `replica.skip_broken_destinations` is
        set, returns only the valid destinations, and raises only if none is valid.
        """
        destinations, _ = self._resolve_destinations()
        return destinations

    def declared_captures(self) -> tuple[Declared, ...]:
        """Returns the captures of the `captures` section, in the order of the file."""
        return tuple(section.resolve(topic) for topic, section in self.captures.items())

    def load_auth_code(self, load: Callable[[model.Destination], str | None]) -> Self:
        """Loads each destination's custom `httpx.auth` code by calling `load`, which returns an error message or None.

        Destinations whose code fails to load are passed to `skip_broken`. This runs user code, so call it only in a
        process that will send requests.
        """
        problems = []
        for name, section in self.destinations.items():
            if section.httpx is not None and section.httpx.auth is not None:
                resolve_problems: list[KeyProblem] = []
                destination = resolve_destination(name, section, resolve_problems)
                if not resolve_problems and (error := load(destination)):
                    problems.append(KeyProblem(("destinations", name, "httpx", "auth"), error))
        return self.skip_broken(problems) if problems else self

    def destination_names(self) -> frozenset[str]:
        """Returns the names of all configured destinations, valid or not."""
        return frozenset(self.destinations) | {str(problem.destination) for problem in self._broken}

    def database_connections(self) -> int:
        """Returns the number of PostgreSQL connections for which a replica reserves file descriptors."""
        if not self.databases.is_present:
            return self.database.pool_size
        count = len(self.databases.named) + (_ASSUMED_LISTED_DATABASES if self.databases.listed.is_present else 0)
        # Besides its pool, each database needs one LISTEN connection and two connections for the dashboard.
        return count * (self.database.pool_size + 3)

    def max_deadline_s(self) -> float:
        """Returns the longest request timeout of any destination or endpoint."""
        deadlines_s = [section.deadline_s for section in self.destinations.values()]
        deadlines_s += [self.endpoints.deadline_s] if self.endpoints.is_present else []
        return max(deadlines_s, default=self.defaults.deadline_s)

    def shutdown_deadlines(self) -> ShutdownDeadlines:
        """Returns the deadlines for the stages of a graceful shutdown, within `replica.termination_grace_s`."""
        # An explicit `drain_s` is never adjusted here: validation ensures that it exceeds every request timeout and
        # fits in the grace period.
        wanted_s = max(self.replica.drain_s, self.max_deadline_s() + SETTLE_MARGIN_S)
        return shutdown_deadlines(self.replica.termination_grace_s, wanted_drain_s=wanted_s)

    def connection_strings(self) -> list[tuple[KeyPath, str]]:
        """Returns each connection string in `database` and `databases`, with its key path. The text may be secret."""
        dsns: list[tuple[KeyPath, Secret | None]] = [
            (("database", "dsn"), self.database.dsn),
            (("database", "listen_dsn"), self.database.listen_dsn),
            *((path, dsn) for path, dsn, *_ in self.databases.connections()),
        ]
        return [(path, dsn.get_secret_value()) for path, dsn in dsns if dsn]

    def retry_limits(self) -> dict[str, model.RetryLimits]:
        """Returns the retry limits by destination name. Endpoints share one entry, keyed by their name prefix."""
        limits = {
            name: model.RetryLimits(resolve_retry(section.retry), section.max_age_s)
            for name, section in self.destinations.items()
        }
        if self.endpoints.is_present:
            limits[PREFIX] = model.RetryLimits(resolve_retry(self.endpoints.retry), self.endpoints.discard_after_s)
        return limits

    def max_attempts_by_destination(self) -> dict[str, int]:
        """Returns `max_attempts` by destination name, with the same keys as `retry_limits`."""
        return {name: limits.policy.max_attempts for name, limits in self.retry_limits().items()}

    def destinations_without_secrets(self) -> dict[str, model.Destination]:
        """Returns partial destinations with only the request templates and key suffix, so that no secret is needed."""
        return {
            name: model.Destination(name, "", requests=resolve_requests(section), key_suffix=section.key_suffix)
            for name, section in self.destinations.items()
        }

    def describe_problems(self, name: str) -> str:
        """Returns the errors that caused the destination `name` to be skipped, one per line."""
        return str(self._origin.error(problem for problem in self._broken if problem.destination == name))

    def max_ages_s(self) -> dict[str, float]:
        """Returns the `max_age_s` of each destination that has one."""
        return {name: section.max_age_s for name, section in self.destinations.items() if section.max_age_s is not None}

    def broken_destinations(self) -> dict[str, str]:
        """Maps skipped destinations to their errors, one per line. Raises ConfigError like `resolved_destinations`."""
        _, skipped = self._resolve_destinations()
        broken: dict[str, list[KeyProblem]] = {}
        for problem in skipped:
            broken.setdefault(str(problem.destination), []).append(problem)
        return {name: str(self._origin.error(problems)) for name, problems in broken.items()}

    def skip_broken(self, problems: Sequence[KeyProblem]) -> Self:
        """Returns these settings without the destinations that have `problems`.

        If there are problems, raises ConfigError unless `replica.skip_broken_destinations` is set, every problem is
        specific to one destination, and at least one valid destination remains.
        """
        problems = self._decided(problems)
        names = {problem.destination for problem in problems}
        remaining = {name: section for name, section in self.destinations.items() if name not in names}
        if problems and (None in names or not remaining or not self.replica.skip_broken_destinations):
            raise self._origin.error([*self._broken, *problems])
        return self.model_copy(update={"destinations": remaining}).set_origin(self._origin, (*self._broken, *problems))

    def _resolve_destinations(self) -> tuple[tuple[model.Destination, ...], tuple[KeyProblem, ...]]:
        problems: list[KeyProblem] = []
        resolved = [
            resolve_destination(name, section, problems, offline=self._origin.is_offline)
            for name, section in self.destinations.items()
        ]
        usable, skipped = self.skip_broken(problems).destinations, (*self._broken, *self._decided(problems))
        return tuple(destination for destination in resolved if destination.name in usable), skipped

    def _decided(self, problems: Sequence[KeyProblem]) -> list[KeyProblem]:
        return [problem for problem in problems if not is_undecided(problem, self._origin)]

    def resolved_endpoints(self) -> EndpointPolicy | None:
        """Returns the endpoint policy with its encryption keys loaded, or None if there is no `endpoints` section.

        Raises ConfigError with one line per unusable encryption key or file.
        """
        problems: list[KeyProblem] = []
        policy = resolve_endpoints(self.endpoints, problems) if self.endpoints.is_present else None
        if problems:
            raise self._origin.error(problems)
        return policy

    def endpoints_for_reading(self) -> EndpointPolicy | None:
        """Like `resolved_endpoints`, but on an error, return a policy without encryption keys instead of raising."""
        problems: list[KeyProblem] = []
        policy = resolve_endpoints(self.endpoints, problems) if self.endpoints.is_present else None
        return replace(policy, keys=()) if policy and problems else policy

    def resolved_portal(self) -> PortalPolicy | None:
        """Returns the portal policy, or None if there is no portal. Raises ConfigError if the logo is unusable."""
        problems: list[KeyProblem] = []
        policy = resolve_portal(self.portal, problems)
        if problems:
            raise self._origin.error(problems)
        return policy

    def resolved_tokens(self) -> dict[model.Role, str]:
        """Returns the configured dashboard and API tokens by role. Raises ConfigError if a token is unusable."""
        problems: list[KeyProblem] = []
        tokens = resolve_tokens(self.web, problems)
        if problems:
            raise self._origin.error(problems)
        return tokens

    def resolved_wake_token(self) -> str | None:
        """Returns `web.wake_token`, or None if it is not set. Raises ConfigError if any web token is unusable."""
        problems: list[KeyProblem] = []
        token = resolve_wake_token(self.web, problems)
        if problems:
            raise self._origin.error(problems)
        return token

    def resolved_wake_address(self) -> WakeAddress | None:
        """Returns the URL and token for wake requests, or None if `web.wake_url` is not set.

        Raises ConfigError if the wake token is unusable. Errors in the other web tokens are ignored, because an
        operator's shell may not have them.
        """
        if self.web.wake_url is None:
            return None
        problems: list[KeyProblem] = []
        token = resolve_wake_token(self.web, problems)
        if (
            wake_problems := [problem for problem in problems if problem.path == ("web", "wake_token")]
        ) or token is None:
            raise self._origin.error(wake_problems)
        return WakeAddress(self.web.wake_url, token)


def _merge_defaults(defaults: object, overrides: object) -> object:
    """Merges `defaults` and `overrides` recursively. Values in `overrides` take precedence."""
    if not isinstance(defaults, Mapping) or not isinstance(overrides, Mapping | None):
        return overrides
    given = overrides or {}
    return {**defaults, **{key: _merge_defaults(defaults.get(key), value) for key, value in given.items()}}
