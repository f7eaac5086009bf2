"""All settings as one frozen tree, without the destinations that are skipped because they are invalid."""

from collections.abc import Callable, Mapping, Sequence
from dataclasses import replace
from typing import Any, Self

from pydantic import Field, PrivateAttr, model_validator
from pydantic_settings import BaseSettings, PydanticBaseSettingsSource, SettingsConfigDict

from relay.config.destinations import Defaults, DestinationSettings
from relay.config.endpoints.section import EndpointsSection
from relay.config.errors import ConfigOrigin, KeyProblem
from relay.config.multidb.section import DatabasesSection
from relay.config.portal import PortalSection, resolve_portal
from relay.config.resolve import (
    resolve_destination,
    resolve_endpoints,
    resolve_requests,
    resolve_tokens,
    resolve_wake_token,
)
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
from relay.model.endpoints import PREFIX, EndpointPolicy
from relay.model.multidb import WakeAddress
from relay.model.portal import PortalPolicy
from relay.rules.grace_period import SETTLE_MARGIN_S, ShutdownDeadlines, shutdown_deadlines

# The length of the list is not known when a replica starts, so it has file descriptors for this many databases.
_LISTED_AT_LEAST = 256


class Settings(BaseSettings):
    """The whole tree. It reads no file and no environment variable; `relay.config.load` does."""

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
    def _inherit(cls, data: Any) -> Any:
        given = {key: value for key, value in data.items() if value is not None}
        if isinstance(destinations := given.get("destinations"), dict):
            defaults = given.get("defaults", {})
            given["destinations"] = {name: _inherited(defaults, own) for name, own in destinations.items()}
        return {"database": {}} | given

    def set_origin(self, origin: ConfigOrigin, broken: tuple[KeyProblem, ...] = ()) -> Self:
        """Set where these settings were read from, and the problems of the destinations that are left out."""
        self._origin, self._broken, self._files = origin, broken, None
        return self

    def for_database(self, database: DatabaseSection) -> Self:
        """Return these settings for a command that works on one of several databases."""
        return self.model_copy(update={"database": database})

    @property
    def origin(self) -> ConfigOrigin:
        """Where each key is written."""
        return self._origin

    def files(self) -> frozenset[str]:
        """Return every file that these settings depend on: the configuration, secrets and certificates."""
        if self._files is None:  # cached, since a running replica asks every few seconds
            named = (
                value
                for tls in (self.defaults.tls, *(each.tls for each in self.destinations.values()))
                for key, value in tls
                if key.endswith("_file") and value
            )
            self._files = frozenset({*named, *self._origin.secret_files, *filter(None, [self._origin.file])})
        return self._files

    def resolved_destinations(self) -> tuple[model.Destination, ...]:
        """Return every destination as a plain value, with defaults applied and secrets and headers read and checked.

        Raises ConfigError with one line for each secret, header or file that cannot be used. If
        `replica.skip_broken_destinations` is set, it returns the valid destinations, and raises only if there is none.
        """
        destinations, _ = self._resolved()
        return destinations

    def load_auth_code(self, load: Callable[[model.Destination], str | None]) -> Self:
        """Call `load` for each destination that has `httpx.auth`; it returns why that code cannot be used, or None.

        Such a destination is broken: see `without`. Only a process that is going to send should run the code.
        """
        problems = []
        for name, each in self.destinations.items():
            if each.httpx is not None and each.httpx.auth is not None:
                unreadable: list[KeyProblem] = []
                destination = resolve_destination(name, each, unreadable)
                if not unreadable and (why := load(destination)):
                    problems.append(KeyProblem(("destinations", name, "httpx", "auth"), why))
        return self.skip_broken(problems) if problems else self

    def destination_names(self) -> frozenset[str]:
        """Return the names of all configured destinations, valid or not."""
        return frozenset(self.destinations) | {str(problem.destination) for problem in self._broken}

    def database_connections(self) -> int:
        """Return for how many connections to PostgreSQL a replica keeps file descriptors."""
        if not self.databases.is_present:
            return self.database.pool_size
        count = len(self.databases.named) + (_LISTED_AT_LEAST if self.databases.listed.is_present else 0)
        # Each has one more to listen, and two for the dashboard.
        return count * (self.database.pool_size + 3)

    def max_deadline_s(self) -> float:
        """Return the longest time that a request may take."""
        deadlines_s = [each.deadline_s for each in self.destinations.values()]
        deadlines_s += [self.endpoints.deadline_s] if self.endpoints.is_present else []
        return max(deadlines_s, default=self.defaults.deadline_s)

    def stop_times(self) -> ShutdownDeadlines:
        """Return how a stopping replica divides `replica.termination_grace_s`."""
        # A `drain_s` that is set is longer than any attempt and fits, so it stays as it is.
        wanted_s = max(self.replica.drain_s, self.max_deadline_s() + SETTLE_MARGIN_S)
        return shutdown_deadlines(self.replica.termination_grace_s, wanted_drain_s=wanted_s)

    def max_attempts_by_destination(self) -> dict[str, int]:
        """Return the `max_attempts` of each destination. That of all endpoints has the start of their names as key."""
        budgets = {name: each.retry.max_attempts for name, each in self.destinations.items()}
        return budgets | ({PREFIX: self.endpoints.retry.max_attempts} if self.endpoints.is_present else {})

    def destinations_without_secrets(self) -> dict[str, model.Destination]:
        """Return each destination with only what shapes its requests, so that its secrets may be missing."""
        return {
            name: model.Destination(name, "", requests=resolve_requests(each), key_suffix=each.key_suffix)
            for name, each in self.destinations.items()
        }

    def describe_problems(self, name: str) -> str:
        """Return why a destination is left out of `destinations`, with one line for each problem."""
        return str(self._origin.error(each for each in self._broken if each.destination == name))

    def max_ages_s(self) -> dict[str, float]:
        """Return the `max_age_s` of each destination that has one."""
        return {name: each.max_age_s for name, each in self.destinations.items() if each.max_age_s is not None}

    def broken_destinations(self) -> dict[str, str]:
        """Return the problems of each skipped destination, one a line; raises as `resolved_destinations` does."""
        _, skipped = self._resolved()
        broken: dict[str, list[KeyProblem]] = {}
        for problem in skipped:
            broken.setdefault(str(problem.destination), []).append(problem)
        return {name: str(self._origin.error(problems)) for name, problems in broken.items()}

    def skip_broken(self, problems: Sequence[KeyProblem]) -> Self:
        """Return these settings without the destinations that have `problems`.

        Raises ConfigError if broken destinations are not to be skipped, if none would be left, or if a problem does not
        belong to a single destination.
        """
        names = {problem.destination for problem in problems}
        left = {name: each for name, each in self.destinations.items() if name not in names}
        if problems and (None in names or not left or not self.replica.skip_broken_destinations):
            raise self._origin.error([*self._broken, *problems])
        return self.model_copy(update={"destinations": left}).set_origin(self._origin, (*self._broken, *problems))

    def _resolved(self) -> tuple[tuple[model.Destination, ...], tuple[KeyProblem, ...]]:
        problems: list[KeyProblem] = []
        resolved = [resolve_destination(name, each, problems) for name, each in self.destinations.items()]
        usable = self.skip_broken(problems).destinations
        return tuple(each for each in resolved if each.name in usable), (*self._broken, *problems)

    def resolved_endpoints(self) -> EndpointPolicy | None:
        """Return the section `endpoints` with its keys read and checked; None if it is absent.

        Raises ConfigError with one line for each key or file that cannot be used.
        """
        problems: list[KeyProblem] = []
        policy = resolve_endpoints(self.endpoints, problems) if self.endpoints.is_present else None
        if problems:
            raise self._origin.error(problems)
        return policy

    def endpoints_for_reading(self) -> EndpointPolicy | None:
        """Like `resolved_endpoints`, but if a key or file cannot be used, return the section without any key."""
        problems: list[KeyProblem] = []
        policy = resolve_endpoints(self.endpoints, problems) if self.endpoints.is_present else None
        return replace(policy, keys=()) if policy and problems else policy

    def resolved_portal(self) -> PortalPolicy | None:
        """Return the section `portal` with its logo read; None if it is absent. Raises ConfigError."""
        problems: list[KeyProblem] = []
        policy = resolve_portal(self.portal, problems)
        if problems:
            raise self._origin.error(problems)
        return policy

    def resolved_tokens(self) -> dict[model.Role, str]:
        """Return the tokens of the dashboard and the API that are set, by role.

        Raises ConfigError with one line for each token that cannot be used.
        """
        problems: list[KeyProblem] = []
        tokens = resolve_tokens(self.web, problems)
        if problems:
            raise self._origin.error(problems)
        return tokens

    def resolved_wake_token(self) -> str | None:
        """Return the token of wake requests; None if it is not set. Raises as `resolved_tokens` does."""
        problems: list[KeyProblem] = []
        token = resolve_wake_token(self.web, problems)
        if problems:
            raise self._origin.error(problems)
        return token

    def resolved_wake_address(self) -> WakeAddress | None:
        """Return where to send wake requests; None without `web.wake_url`.

        Raises ConfigError if the wake token cannot be used. The other tokens may be missing, as in an operator's shell.
        """
        if self.web.wake_url is None:
            return None
        problems: list[KeyProblem] = []
        token = resolve_wake_token(self.web, problems)
        if (own := [each for each in problems if each.path == ("web", "wake_token")]) or token is None:
            raise self._origin.error(own)
        return WakeAddress(self.web.wake_url, token)


def _inherited(defaults: object, own: object) -> object:
    """Return `own` completed with `defaults`; nested mappings are merged the same way."""
    if not isinstance(defaults, Mapping) or not isinstance(own, Mapping | None):
        return own
    given = own or {}
    return {**defaults, **{key: _inherited(defaults.get(key), value) for key, value in given.items()}}
