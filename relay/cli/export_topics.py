"""`relay export-topics`: prints the topic catalog as an OpenAPI document."""

import click

from relay.cli.endpoints.common import require_policy
from relay.cli.runner import async_command, load_settings
from relay.config.endpoints.schemas import load_schemas
from relay.rules.schemas.openapi import export_catalog


@click.command(name="export-topics")
@async_command
async def export_topics(context: click.Context) -> None:
    """Print the topic catalog as an OpenAPI 3.1 document in JSON.

    The document has a webhook for each topic in endpoints.topics, with its JSON Schema, example and signature headers.
    Use it to generate types or documentation. The command does not connect to the database or need encryption keys.

    \b
    Example: relay export-topics > webhooks.json
    """
    settings = load_settings(context)
    policy = require_policy(settings, needs_keys=False)
    schemas, problems = load_schemas(settings.endpoints.topics)
    if problems:
        raise settings.origin.error(problems)
    click.echo(export_catalog(settings.portal.name, policy.topics, schemas, policy), nl=False)
