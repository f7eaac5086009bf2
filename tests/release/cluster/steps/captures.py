"""A cluster test step that declares a capture in the Helm values."""

import json

from tests.release.cluster.helm_release import HelmRelease
from tests.release.cluster.terminal import until

TABLE = """
ALTER ROLE shop PASSWORD 'three';
GRANT outbox_producer TO shop;
CREATE TABLE public.orders (id int PRIMARY KEY, secret text);
ALTER TABLE public.orders OWNER TO shop
"""


async def add_capture(release: HelmRelease) -> None:
    """The sync Job captures a table as its owner. With two databases, the other one lacks the table and only warns."""
    database, name = release.database, release.traffic.name
    await release.query(TABLE)
    dsn = f"postgresql://shop:three@{database.host}:{database.port}/{name}"
    await release.kubectl(f"create secret generic shop-database --from-literal=dsn='{dsn}'")
    config = release.values.setdefault("config", {})
    config["captures"] = {"order": {"table": "orders", "columns": ["id"], "shape": "row"}}
    named = release.values.get("databases", {}).get("named")
    section = named[name] if named else config.setdefault("database", {})
    section["capture_dsn"] = {"secretKeyRef": {"name": "shop-database", "key": "dsn"}}
    output = await release.upgrade()
    assert "created the capture order on public.orders" in output, output

    def payloads() -> list[object]:
        arrivals = release.receiver.arrivals
        return [json.loads(each.body) for each in arrivals if each.headers["Relay-Topic"] == "order.created"]

    await release.query("INSERT INTO public.orders VALUES (1, 'hidden')")
    await until(payloads, "the captured change")
    assert payloads() == [{"id": 1}]
