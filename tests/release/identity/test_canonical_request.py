"""AWS Signature Version 4 for services other than S3, which SeaweedFS cannot check.

The tests recompute the signature of a replica's request without botocore, from a canonical path and query written out
by AWS's rules: the path is normalized and encoded a second time, and the query is encoded once and sorted.
"""

import hashlib
import hmac
import re

import pytest

from tests.support.installation import Installation

INSERT = "INSERT INTO outbox.job (topic, destination, entity_key, payload) VALUES ('t', %s, %s, '{\"a\": \"é\"}')"
# Each entry is (suffix of the destination's URL, canonical path, canonical query).
URLS = [
    ("", "/", ""),
    ("/a%20b/%C3%A9/", "/a%2520b/%25C3%25A9/", ""),
    ("/a%2Fb%25", "/a%252Fb%2525", ""),
    ("/a//b/./c/../d", "/a/b/d", ""),
    ("/@connections/x=:y", "/%40connections/x%3D%3Ay", ""),
    ("/?b=2&a-b=1&a=1&a=0&A=3", "/", "A=3&a=0&a=1&a-b=1&b=2"),
    ("/?q=a+b%2bc&%c3%a9=%C3%BC&flag&z=a=b/c:*%7E", "/", "%C3%A9=%C3%BC&flag=&q=a%20b%2Bc&z=a%3Db%2Fc%3A%2A~"),
]


@pytest.fixture
async def installation(sandbox, tmp_path, database, aws):
    assert aws  # the fixture must set its variables before Installation copies the environment
    installation = Installation(sandbox, tmp_path, database)
    yield installation
    await installation.close()


def is_signed(arrival, path, query, secret_key):
    scope, names, signature = re.fullmatch(
        r"AWS4-HMAC-SHA256 Credential=\w+/(\S+), SignedHeaders=(\S+), Signature=(\w+)", arrival.headers["Authorization"]
    ).groups()
    headers = "".join(f"{name}:{' '.join(arrival.headers[name].split())}\n" for name in names.split(";"))
    request = "\n".join([arrival.method, path, query, headers, names, hashlib.sha256(arrival.body).hexdigest()])
    text = ["AWS4-HMAC-SHA256", arrival.headers["X-Amz-Date"], scope, hashlib.sha256(request.encode()).hexdigest()]
    key = f"AWS4{secret_key}".encode()
    for part in (*scope.split("/"), "\n".join(text)):
        key = hmac.digest(key, part.encode(), "sha256")
    return key.hex() == signature


async def test_url_is_signed_in_its_canonical_form(installation, aws, receiver, connection):
    settings = {"auth": {"aws": {"service": "execute-api"}}, "headers": {"X-Amz-Note": "two  spaces"}}
    installation.configure({f"d{n}": {"url": receiver.url(end), **settings} for n, (end, _, _) in enumerate(URLS)})
    await installation.start()
    for number, (end, path, query) in enumerate(URLS):
        await connection.execute(INSERT, [f"d{number}", None])
        await receiver.wait_for(number + 1)
        assert is_signed(receiver.arrivals[-1], path, query, aws.secret_key), end


async def test_entity_key_in_the_path_is_double_encoded_for_the_signature(installation, aws, receiver, connection):
    requests = {"t": {"method": "PUT", "path": "/{entity_key}"}}
    auth = {"aws": {"service": "lambda"}}
    installation.configure({"mirror": {"url": receiver.url("/docs?v=1"), "auth": auth, "requests": requests}})
    await connection.execute(INSERT, ["mirror", "a:b/é +%"])
    await installation.start()
    await receiver.wait_for(1)
    assert is_signed(receiver.arrivals[0], "/docs/a%253Ab%252F%25C3%25A9%2520%252B%2525", "v=1", aws.secret_key)
