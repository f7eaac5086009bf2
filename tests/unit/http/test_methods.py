"""How a request template's method and path arrive at the receiver."""

from relay.model.destination import Destination, RequestTemplate

TEMPLATE = RequestTemplate("*", "PATCH", "/a%2Fb%20%25")


async def test_template_method_and_path_apply_only_to_their_own_request(sender, receiver):
    destination = Destination("search", receiver.url("/docs/?refresh=true"))
    await sender.send(destination, [], b"{}", template=TEMPLATE)
    await sender.send(destination, [], b"{}")
    assert [(each.method, each.target, each.body) for each in receiver.arrivals] == [
        ("PATCH", "/docs/a%2Fb%20%25?refresh=true", b"{}"),
        ("POST", "/docs/?refresh=true", b"{}"),
    ]


async def test_proxy_gets_the_absolute_url_including_the_template_path(sender, receiver):
    await sender.send(
        Destination("search", "http://127.0.0.1:9/docs", proxy=receiver.url("")), [], b"", template=TEMPLATE
    )
    [arrival] = receiver.arrivals
    assert (arrival.method, arrival.target) == ("PATCH", "http://127.0.0.1:9/docs/a%2Fb%20%25")
