"""Fixtures for the example shop's database, whose user has the `outbox_producer` role and an `orders` table."""

from collections.abc import Iterator

import psycopg
import pytest
from psycopg.conninfo import make_conninfo

from tests.support.postgres import Postgres

# Roles are cluster-wide, and other tests create the documented role `shop`, so this role is named `shop_app`.
SHOP = b"""
CREATE ROLE shop_app LOGIN IN ROLE outbox_producer;
ALTER DATABASE shop SET search_path = shop;
CREATE SCHEMA shop AUTHORIZATION shop_app;
INSERT INTO outbox.destination (name, topics) VALUES ('billing', '{order.*}'), ('search', '{order.*}');
INSERT INTO outbox.destination (name, topics) VALUES ('mail', '{customer.*}');

-- Checks at COMMIT that the transaction has written or locked the entity's row, without which its jobs have no defined
-- order. A deleted row is no longer visible, so it cannot be checked.
CREATE FUNCTION public.assert_locked() RETURNS trigger LANGUAGE plpgsql AS $$
BEGIN
    IF NEW.topic <> 'order.deleted' AND NOT EXISTS (
        SELECT FROM shop.orders o
         WHERE 'orders:' || o.id = NEW.entity_key
           AND (pg_xact_status(o.xmin::text::xid8) = 'in progress'
                OR o.xmax <> '0' AND pg_xact_status(o.xmax::text::xid8) = 'in progress')
    ) THEN
        RAISE EXCEPTION '% is not locked by the transaction that inserts its job', NEW.entity_key;
    END IF;
    RETURN NEW;
END $$;
CREATE CONSTRAINT TRIGGER assert_locked AFTER INSERT ON outbox.job DEFERRABLE INITIALLY DEFERRED
    FOR EACH ROW EXECUTE FUNCTION public.assert_locked();

-- Makes COMMIT fail after every statement has succeeded.
CREATE FUNCTION public.refuse() RETURNS trigger LANGUAGE plpgsql AS $$
BEGIN RAISE EXCEPTION 'order 13 is refused at COMMIT'; END $$;
GRANT USAGE ON SCHEMA public TO shop_app;
SET ROLE shop_app;
CREATE TABLE shop.orders (id bigint PRIMARY KEY, status text NOT NULL);
CREATE CONSTRAINT TRIGGER refuse AFTER UPDATE ON shop.orders DEFERRABLE INITIALLY DEFERRED
    FOR EACH ROW WHEN (NEW.id = 13) EXECUTE FUNCTION public.refuse();
RESET ROLE;
"""


EMPTY = b"""
DROP FUNCTION IF EXISTS shop.announce_order CASCADE;
TRUNCATE outbox.job, outbox.timer, shop.orders RESTART IDENTITY;
INSERT INTO shop.orders VALUES (13, 'new'), (42, 'new');
ALTER TABLE outbox.job ENABLE TRIGGER assert_locked;
SELECT outbox.set_strict_mode('error');
DROP SEQUENCE IF EXISTS shop.last_id, shop.order_id;
DROP TABLE IF EXISTS shop.enqueued_event;
"""


@pytest.fixture(scope="session")
def _shop(postgres: Postgres, template: str) -> str:
    dsn = postgres.create_database("shop", template=template)
    with psycopg.connect(dsn, autocommit=True) as connection:
        connection.execute(SHOP)
    return dsn


@pytest.fixture
def shop_owner(_shop: str) -> str:
    """Resets the shop database, which is in strict mode, and returns its superuser DSN."""
    with psycopg.connect(_shop, autocommit=True) as connection:
        connection.execute(EMPTY)
    return _shop


@pytest.fixture
def shop(shop_owner: str) -> str:
    """The DSN of the user `shop_app`, in a database with two new orders and no jobs."""
    return make_conninfo(shop_owner, user="shop_app")


@pytest.fixture
def uncommitted_child(shop_owner: str) -> Iterator[None]:
    """Holds the lock that a foreign key takes on order 42 when another transaction inserts a child row.

    Two transactions that hold this lock deadlock if both wait for it, so any wait fails the test.
    """
    with psycopg.connect(shop_owner, autocommit=True) as connection:
        connection.execute("ALTER ROLE shop_app SET lock_timeout = '5s'")
        with connection.transaction():
            connection.execute("SELECT FROM shop.orders WHERE id = 42 FOR KEY SHARE")
            yield
        connection.execute("ALTER ROLE shop_app RESET lock_timeout")
