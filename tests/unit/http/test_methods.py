"""Requests with a method and a path of their own, as they arrive."""

from relay.model.destination import Destination, RequestTemplate

FORM = RequestTemplate("*", "PATCH", "/a%2Fb%20%25")


async def test_the_method_and_the_path_are_those_of_one_request(sender, receiver):
    destination = Destination("search", receiver.url("/docs/?refresh=true"))
    await sender.send(destination, [], b"{}", template=FORM)
    await sender.send(destination, [], b"{}")
    assert [(each.method, each.target, each.body) for each in receiver.arrivals] == [
        ("PATCH", "/docs/a%2Fb%20%25?refresh=true", b"{}"),
        ("POST", "/docs/?refresh=true", b"{}"),
    ]


async def test_a_proxy_gets_the_whole_url_with_the_path(sender, receiver):
    await sender.send(Destination("search", "http://127.0.0.1:9/docs", proxy=receiver.url("")), [], b"", template=FORM)
    [arrival] = receiver.arrivals
    assert (arrival.method, arrival.target) == ("PATCH", "http://127.0.0.1:9/docs/a%2Fb%20%25")
