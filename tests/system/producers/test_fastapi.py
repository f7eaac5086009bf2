"""The examples in docs/produce/fastapi.md."""

from typing import Any

import httpx
import pytest

from tests.support.doc_examples.producers import jobs
from tests.support.markdown import blocks
from tests.system.producers.drivers import driver_url

SCOPE = ', scope="function"'


@pytest.mark.parametrize(("scope", "status"), [(SCOPE, 500), ("", 200)], ids=["as written", "without the scope"])
async def test_failed_commit_returns_500_only_with_a_function_scoped_dependency(
    shop: str, shop_owner: str, monkeypatch: pytest.MonkeyPatch, scope: str, status: int
) -> None:
    monkeypatch.setenv("DATABASE_URL", driver_url(shop, "postgresql+psycopg"))
    [code] = blocks("docs/produce/fastapi.md", "python")
    assert SCOPE in code
    page: dict[str, Any] = {"__name__": "page"}
    exec(code.replace(SCOPE, scope), page)  # noqa: S102
    transport = httpx.ASGITransport(page["app"], raise_app_exceptions=False)
    async with httpx.AsyncClient(transport=transport, base_url="http://shop") as client:
        paid = await client.post("/orders/42/pay?total=19.99")
        refused = await client.post("/orders/13/pay?total=19.99")
    page["engine"].dispose()
    assert paid.status_code == 200
    assert refused.status_code == status
    assert {job[2] for job in jobs(shop_owner)} == {"orders:42"}
