"""`relay check --offline`: runs the checks that need only the configuration file, and lists those that it skips."""

from collections.abc import Iterator

from relay.config import Settings
from relay.operator.captures.payload_check import check_payloads
from relay.operator.captures.payload_check.payloads import declared_table
from relay.operator.check.configuration import check_configuration
from relay.operator.check.topic_schemas import absent_schema_files, check_topic_schemas
from relay.operator.check_result import CheckResult
from relay.rules.matching.topics import matches
from relay.text.counts import join_names

_MAX_NAMES = 20


def check_offline(settings: Settings) -> list[CheckResult]:
    """Returns the results for settings that were loaded with `offline=True`."""
    results, destinations = check_configuration(settings)
    results += check_topic_schemas(settings)
    results += check_payloads(destinations, [declared_table(each) for each in settings.declared_captures()])
    return results + [CheckResult("not checked", "ok", text) for text in _describe_unchecked(settings)]


def _describe_unchecked(settings: Settings) -> Iterator[str]:
    sections = settings.destinations
    tls = [settings.endpoints.tls, *(section.tls for section in sections.values())]
    files = {file for section in tls for key, file in section if key.endswith("_file") and file}
    tables = [declared_table(each) for each in settings.declared_captures()]
    patterns = {pattern for section in sections.values() for pattern in section.topics} | {*settings.endpoints.topics}
    has_templates = {name for name, section in sections.items() if section.requests or section.filter}
    for description, names in (
        ("the values of secrets", settings.origin.unread_secrets),
        ("certificates and other files", files | {*filter(None, [settings.portal.logo_file])}),
        ("schema files that are not on this machine", {*absent_schema_files(settings).values()}),
        ("httpx.auth code", {each.httpx.auth for each in sections.values() if each.httpx and each.httpx.auth}),
        (
            "whether captured tables exist, their primary keys and their columns' types",
            {each.name for each in tables if not each.query},
        ),
        (
            "column names under `columns: all`",
            {each.name for each in tables if not each.query and each.capture.columns is None},
        ),
        ("the queries of captures, their sources and their columns", {each.name for each in tables if each.query}),
        (
            "whether another service subscribes to the captures that no destination in this file receives",
            {each.capture.topic for each in tables if not any(matches(patterns, topic) for topic in each.topics)},
        ),
        ("templates and filters against payloads from your application or from SQL captures", has_templates),
    ):
        if names:
            yield f"{description} ({join_names(sorted(names), _MAX_NAMES)})"
    yield (
        "the database, cloud identities, proxies, and the deployment's variables and resource limits; run "
        "`relay check` where the replicas run"
    )
