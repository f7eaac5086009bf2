"""A group of commands that answers an unknown subcommand with the one that was probably meant."""

import click

_AGAIN, _REMOVE = ("retry", "redrive", "replay", "resend", "requeue"), ("cancel", "discard", "delete", "remove")
# What people call a verb in other tools, or in the group beside it.
_MEANT: dict[str, dict[str, tuple[str, ...]]] = {
    "dead": {**dict.fromkeys(_AGAIN, ("dead redrive",)), **dict.fromkeys(_REMOVE, ("dead discard",))},
    "job": {
        **dict.fromkeys(_AGAIN, ("job retry", "dead redrive")),
        **dict.fromkeys(_REMOVE, ("job cancel", "job erase")),
        "redrive": ("dead redrive",),
        "discard": ("job cancel", "dead discard"),
    },
    "timer": dict.fromkeys((*_REMOVE, "unschedule"), ("timer cancel",)),
    "endpoint": {"create": ("endpoint add",), "update": ("endpoint change",), "remove": ("endpoint delete",)},
    "capture": {"create": ("capture add",), "delete": ("capture remove",)},
}


class SuggestingGroup(click.Group):
    """A group below `relay`."""

    def resolve_command(
        self, context: click.Context, arguments: list[str]
    ) -> tuple[str | None, click.Command | None, list[str]]:
        """Adds to click's error the command that was probably meant, or else all commands of the group."""
        try:
            return super().resolve_command(context, arguments)
        except click.UsageError as error:
            group = context.info_name or ""
            if meant := _MEANT.get(group, {}).get(arguments[0]):
                advice = f"Did you mean {' or '.join(f'`relay {each}`' for each in meant)}?"
            else:
                advice = f"Available `relay {group}` commands: {', '.join(self.list_commands(context))}."
            raise click.UsageError(f"{error.message} {advice}", context) from error
