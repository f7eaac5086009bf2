"""A click group that suggests the intended command when a subcommand is unknown."""

import click

_RETRY_SYNONYMS, _REMOVE_SYNONYMS = (
    ("retry", "redrive", "replay", "resend", "requeue"),
    ("cancel", "discard", "delete", "remove"),
)
# For each command group, maps an unknown subcommand name to the commands to suggest instead. Users may know these names
# from other tools or other groups.
_SUGGESTIONS: dict[str, dict[str, tuple[str, ...]]] = {
    "dead": {**dict.fromkeys(_RETRY_SYNONYMS, ("dead redrive",)), **dict.fromkeys(_REMOVE_SYNONYMS, ("dead discard",))},
    "job": {
        **dict.fromkeys(_RETRY_SYNONYMS, ("job retry", "dead redrive")),
        **dict.fromkeys(_REMOVE_SYNONYMS, ("job cancel", "job erase")),
        "redrive": ("dead redrive",),
        "discard": ("job cancel", "dead discard"),
    },
    "timer": dict.fromkeys((*_REMOVE_SYNONYMS, "unschedule"), ("timer cancel",)),
    "endpoint": {"create": ("endpoint add",), "update": ("endpoint change",), "remove": ("endpoint delete",)},
    "capture": {"create": ("capture add",), "delete": ("capture remove",)},
}


class SuggestingGroup(click.Group):
    """A subcommand group, such as `relay job`, whose "no such command" error includes a suggestion."""

    def resolve_command(
        self, context: click.Context, arguments: list[str]
    ) -> tuple[str | None, click.Command | None, list[str]]:
        """Resolves a subcommand. If it is unknown, adds the likely command or the group's command list to the error."""
        try:
            return super().resolve_command(context, arguments)
        except click.UsageError as error:
            group = context.info_name or ""
            if suggestions := _SUGGESTIONS.get(group, {}).get(arguments[0]):
                advice = f"Did you mean {' or '.join(f'`relay {command}`' for command in suggestions)}?"
            else:
                advice = f"Available `relay {group}` commands: {', '.join(self.list_commands(context))}."
            raise click.UsageError(f"{error.message} {advice}", context) from error
