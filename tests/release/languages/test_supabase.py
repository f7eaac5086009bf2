"""Runs the Supabase examples of docs/deploy/managed-postgresql.md in strict mode, with roles like Supabase's."""

import psycopg
import pytest
from psycopg.conninfo import make_conninfo

from relay.database.schema.migrate import migrate
from tests.support.doc_examples.producers import jobs
from tests.support.markdown import snippet
from tests.support.postgres import Postgres

PAGE = "docs/deploy/managed-postgresql.md"
FUNCTION = snippet(PAGE, "supabase function")
DEFINER = FUNCTION.replace("LANGUAGE plpgsql", "LANGUAGE plpgsql SECURITY DEFINER")
PAY = "SELECT public.pay_order(order_id => 42)"

# `owner` stands for Supabase's `postgres`, which is not a superuser. The API logs in as `authenticator`, and switches
# to the caller's role for each request.
ROLES = """
DROP ROLE IF EXISTS authenticator, anon, authenticated, service_role;
ALTER ROLE owner CREATEROLE;
CREATE ROLE anon;
CREATE ROLE authenticated;
CREATE ROLE service_role BYPASSRLS;
CREATE ROLE authenticator LOGIN NOINHERIT IN ROLE anon, authenticated, service_role;
"""
PROJECT = """
ALTER DEFAULT PRIVILEGES IN SCHEMA public GRANT ALL ON TABLES TO anon, authenticated, service_role;
ALTER DEFAULT PRIVILEGES IN SCHEMA public GRANT ALL ON FUNCTIONS TO anon, authenticated, service_role;
CREATE TABLE orders (id bigint PRIMARY KEY, status text NOT NULL, note text);
ALTER TABLE orders ENABLE ROW LEVEL SECURITY;
CREATE POLICY customers ON orders TO authenticated USING (true);
INSERT INTO orders VALUES (42, 'new', 'private');
"""


@pytest.fixture
async def owner(server: Postgres) -> str:
    """The administrator's DSN, in a project with an outbox and one order."""
    execute(server.dsn(), ROLES)
    dsn = make_conninfo(server.dsn("shop"), user="owner")
    execute(dsn, PROJECT)
    await migrate(dsn)
    execute(dsn, "SELECT outbox.set_strict_mode('error')")
    return dsn


def execute(dsn: str, statement: str) -> None:
    with psycopg.connect(dsn) as connection:
        connection.execute(statement.encode())


def request(owner: str, role: str, statement: str) -> None:
    execute(make_conninfo(owner, user="authenticator"), f"SET LOCAL ROLE {role}; {statement}")


def test_capture_sends_the_listed_columns_of_a_row_that_a_user_changes(owner: str) -> None:
    execute(owner, snippet(PAGE, "supabase capture"))
    request(owner, "authenticated", "UPDATE orders SET status = 'paid' WHERE id = 42")
    [(_, topic, _, payload, _)] = jobs(owner)
    assert (topic, "paid" in payload, "private" in payload) == ("orders.updated", True, False)


def test_service_role_sends_an_event_with_the_function(owner: str) -> None:
    execute(owner, FUNCTION)
    request(owner, "service_role", PAY)
    assert [job[1:4] for job in jobs(owner)] == [("order.paid", "orders:42", '{"order_id" : 42}')]


def test_function_sends_no_event_for_a_missing_order(owner: str) -> None:
    execute(owner, FUNCTION)
    with pytest.raises(psycopg.errors.RaiseException, match="order 7 does not exist"):
        request(owner, "service_role", PAY.replace("42", "7"))


@pytest.mark.parametrize("role", ["anon", "authenticated"])
@pytest.mark.parametrize("statement", [PAY, "INSERT INTO outbox.job (topic, payload) VALUES ('order.paid', '{}')"])
def test_other_roles_cannot_send_events(owner: str, role: str, statement: str) -> None:
    execute(owner, FUNCTION)
    with pytest.raises(psycopg.errors.InsufficientPrivilege):
        request(owner, role, statement)


def test_security_definer_lets_anonymous_users_send_events_despite_a_revoke_from_public(owner: str) -> None:
    execute(owner, DEFINER.replace("PUBLIC, anon, authenticated", "PUBLIC"))
    request(owner, "anon", PAY)
    assert len(jobs(owner)) == 1
