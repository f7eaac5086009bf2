"""The commands of `relay endpoint`."""

import click

from relay.cli.endpoints import deliveries, keys, manage
from relay.cli.groups import Verbs


@click.group(cls=Verbs)
def endpoint() -> None:
    """Manage the webhooks that tenants own. The configuration needs the section endpoints."""


for _command in (*manage.COMMANDS, *keys.COMMANDS, *deliveries.COMMANDS):
    endpoint.add_command(_command)
