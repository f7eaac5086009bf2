"""Records the API's public interface with multiple databases. Per-database routes match the single-database API."""

from relay.database.schema.migrate import migrate
from relay.model.multidb import SleepState
from tests.support.databases import connected
from tests.support.postgres import Postgres
from tests.support.web.dashboard import TOKENS, multidb_site
from tests.support.web.fake_sleep import FakeSleepSource
from tests.support.web.seed import seed
from tools.public_api import shapes
from tools.public_api.server import API

# JSON keys are recorded only for the first path.
_PATHS = ("/v1/databases", "/v1/databases/north/status", "/v1/databases/unknown/status", "/v1/status")


async def collect_multidb_api(postgres: Postgres) -> set[str]:
    """Returns baseline entries for the response statuses, and for the JSON keys of the database list."""
    dsn = postgres.create_database("surfaces_north")
    await migrate(dsn)
    async with connected(dsn) as connection:
        await seed(connection)
    dsns = {"north": dsn, "south": postgres.dsn("gone"), "west": postgres.dsn("gone")}
    known = FakeSleepSource({"west": SleepState(asleep=True, seen_age_s=1.0, next_visit_s=1.0)})
    async with multidb_site(dsns, sleep_view=known.sleep_view()) as site, site.api_client(TOKENS["admin"]) as client:
        responses = {path: await client.get(API + path) for path in _PATHS}
    return {
        *(f"http GET {path} with databases: {each.status_code}" for path, each in responses.items()),
        *(f"json GET {_PATHS[0]}: {entry}" for entry in shapes.describe_value(responses[_PATHS[0]].json())),
    }
