"""Operations on one query capture, for the owner of its sources."""

from relay.captures.declared import read_facts
from relay.captures.query_definition import to_json
from relay.captures.records import query_records
from relay.captures.steps import CaptureRequest
from relay.config.sections import DatabaseSection
from relay.database.connection.errors import CONFLICT_ERRORS
from relay.database.connection.user_errors import translate_user_errors
from relay.database.statements import as_jsonb
from relay.errors import RelayError
from relay.model.captures import QueryRecord
from relay.operator.captures import tables
from relay.operator.captures.applying import CaptureApplier


def as_owner(section: DatabaseSection, user: str | None) -> DatabaseSection:
    """Returns settings whose `capture_dsn` is the login of `user`, if that is given."""
    return section.as_user(user).model_copy(update={"capture_dsn": None}) if user else section


async def find_query(section: DatabaseSection, name: str) -> QueryRecord | None:
    """Returns the query capture with exactly this name, if there is one."""
    async with tables.connect(section) as (database, _):
        records = await query_records(database)
    return next((each for each in records if each.topic == name and each.state != "removed"), None)


async def remove(section: DatabaseSection, record: QueryRecord) -> None:
    """Removes a query capture, as `relay sync --drop-capture` does. Raises RelayError if that fails."""
    request = CaptureRequest([], drop=[record.topic])
    async with tables.connect(section) as (database, _):
        applier = CaptureApplier(database, section, request, lambda _: None)
        for step in await applier.apply(await read_facts(database, request)):
            if step.obstacle:
                raise RelayError(step.obstacle.advice)


async def example_payload(section: DatabaseSection, record: QueryRecord) -> str:
    """Returns the JSON payload of one document."""
    async with tables.connect(section, dsn=section.current_capture_dsn) as (owner, user):
        # Another user could see other rows, and would lend its privileges to the query.
        if user.name != record.login:
            raise RelayError(
                f"the query of {record.topic} runs as {record.login}: pass that user in --user, with the password in "
                "PGPASSWORD"
            )
        try:
            with translate_user_errors():
                _, rows = await owner.transact(
                    ("forbid_writes", {}),
                    ("query_capture_example", {"definition": as_jsonb(to_json(record.definition))}),
                )
        except CONFLICT_ERRORS as error:
            raise RelayError("a migration has locked one of the query's tables; try again when it ends") from error
    if not rows:
        raise RelayError(f"cannot build an example, because the query of {record.topic} returns no row")
    if rows[0].problem:
        raise RelayError(f"the first document of {record.topic} cannot be sent: {rows[0].problem}")
    return str(rows[0].payload)
