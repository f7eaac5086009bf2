"""The example project in docs/produce/customer-webhooks.md, deployed as documented behind a real nginx."""

import asyncio
import re
import shlex

import pytest
import trustme
from playwright.async_api import expect
from standardwebhooks import Webhook

from tests.support.doc_examples.shop import shop
from tests.support.nginx import nginx
from tests.support.ports import wait_for_port

# Creates two customers with one order each, and prints a session cookie for the second customer's user.
LOG_IN = """
from django.contrib.auth.models import User
from django.test import Client
from shop.models import Customer, Order

for name, user in (("Globex", "grace"), ("Acme Ltd", "ada")):
    customer = Customer.objects.create(name=name, admin=User.objects.create_user(user))
    Order.objects.create(customer=customer)
client = Client()
client.force_login(customer.admin)
print(client.cookies["sessionid"].value)
"""
PAY = "from shop.orders import pay; pay(1); pay(2)"


async def in_django(project, code):
    """Runs Python code in the project's Django shell, and returns its output."""
    return await asyncio.to_thread(project.run, f"python manage.py shell --verbosity 0 --command {shlex.quote(code)}")


@pytest.fixture
async def deployed(tmp_path):
    """The deployed example project, with the relay, Django and nginx running."""
    with shop(tmp_path) as project:
        project.export("secrets")
        project.export("local")
        project.run(project.block("deploy"))
        for command in project.block("processes").splitlines():
            project.start(command)
        project.start(f"python manage.py runserver --noreload 127.0.0.1:{project.ports[8000]}")
        certificate = trustme.CA().issue_cert("127.0.0.1")
        certificate.cert_chain_pems[0].write_to_path(tmp_path / "app.example.crt")
        certificate.private_key_pem.write_to_path(tmp_path / "app.example.key")
        async with nginx(tmp_path, "", project.block("nginx")):
            await asyncio.gather(*map(wait_for_port, project.ports.values()))
            yield project


@pytest.mark.timeout(300)
async def test_customer_adds_an_endpoint_and_receives_a_signed_event_for_their_order(chromium, deployed, receiver):
    origin = f"https://127.0.0.1:{deployed.ports[443]}"
    async with await chromium.new_context(base_url=origin, ignore_https_errors=True) as context:
        anonymous = await context.request.get("/settings/webhooks/", max_redirects=0)
        assert anonymous.headers["location"].startswith("/accounts/login/")

        session = (await in_django(deployed, LOG_IN)).strip()
        await context.add_cookies([{"name": "sessionid", "value": session, "url": origin}])
        page = await context.new_page()
        await page.goto("/settings/")  # Django's page for an unknown path stands in for the settings page
        await page.evaluate("location.href = '/settings/webhooks/'")
        await page.get_by_role("link", name="Add an endpoint").click()
        assert page.url.startswith(f"{origin}/webhooks/")
        await expect(page.get_by_role("banner")).to_contain_text("Acme Ltd")
        await page.get_by_label("URL").fill(receiver.url())
        await page.get_by_role("button", name="Add endpoint").click()
        await expect(page.get_by_role("status")).to_contain_text("The endpoint was added")
        [secret] = set(re.findall(r"whsec_[A-Za-z0-9+/=]{20,}", await page.content()))

    await in_django(deployed, PAY)
    [arrival] = await receiver.wait_for(1)
    assert Webhook(secret).verify(arrival.body, dict(arrival.headers)) == {"order_id": 2}
