"""A replica's requests to an S3 server that verifies Signature Version 4. botocore reads back the stored objects."""

import json

import pytest
from botocore.exceptions import ClientError
from botocore.session import Session

from tests.release.identity.seaweed import READER, WRITER, seaweed
from tests.support.queries import rows, until

REGION = "us-east-1"
AUTH = {"aws": {"service": "s3", "region": REGION}}
KEYS = ["plain", "a b", "a+b", "50%", "%41", "x/y", "Zürich 東京", "a=b&c?d#e", "~!*'(),;:@$[]"]
INSERT = "INSERT INTO outbox.job (topic, destination, entity_key, payload) VALUES (%s, %s, %s, %s)"
SETTLED = "SELECT bool_and(status IN ('done', 'dead')) FROM outbox.job"
FAILURES = "SELECT detail, convert_from(response, 'UTF8') FROM outbox.attempt WHERE detail NOT LIKE '500 %'"


@pytest.fixture(scope="module")
def gateway(sandbox, tmp_path_factory):
    with seaweed(sandbox, tmp_path_factory.mktemp("seaweed")) as url:
        yield url


@pytest.fixture(scope="module")
def s3(gateway):
    key, secret = WRITER
    client = Session().create_client(
        "s3", REGION, endpoint_url=gateway, aws_access_key_id=key, aws_secret_access_key=secret
    )
    client.create_bucket(Bucket="mirror")
    # The gateway listens before it can store anything.
    while True:
        try:
            client.put_object(Bucket="mirror", Key="ready", Body=b"{}")
            break
        except ClientError as error:
            if error.response["Error"]["Code"] != "InternalError":
                raise
    yield client
    client.close()


@pytest.fixture
def installation(installation):
    use(installation, *WRITER)
    return installation


def use(installation, key, secret):
    installation.environment |= {"AWS_ACCESS_KEY_ID": key, "AWS_SECRET_ACCESS_KEY": secret}


def bucket(url, **settings):
    requests = {
        "saved": {"method": "PUT", "path": "/{entity_id}"},
        "deleted": {"method": "DELETE", "path": "/{entity_id}"},
        "relay.ping": {"method": "PUT", "path": "/ping"},
    }
    # Shortly after starting, SeaweedFS returns 500 for some concurrent writes. A wrong signature gets 403.
    patient = {"max_in_flight": 1, "permanent_statuses": [400, 403]}
    return {"url": url, "auth": AUTH, "requests": requests, **patient, **settings}


def stored(s3, prefix):
    keys = [each["Key"] for each in s3.list_objects_v2(Bucket="mirror", Prefix=prefix).get("Contents", [])]
    return {key.removeprefix(prefix): json.load(s3.get_object(Bucket="mirror", Key=key)["Body"]) for key in keys}


async def deliver(connection, topic, destination, keys):
    for key in keys:
        await connection.execute(INSERT, [topic, destination, f"orders:{key}", json.dumps({"key": key})])
    await until(connection, SETTLED)
    assert await rows(connection, FAILURES) == []


async def test_put_and_delete_are_accepted_with_keys_that_need_encoding(installation, connection, gateway, s3):
    installation.configure({"mirror": bucket(f"{gateway}/mirror/keys", headers={"X-Amz-Meta-Note": "two  spaces"})})
    await installation.start()
    await deliver(connection, "saved", "mirror", KEYS)
    assert stored(s3, "keys/") == {key: {"key": key} for key in KEYS}
    await deliver(connection, "deleted", "mirror", KEYS[1:])
    assert list(stored(s3, "keys/")) == KEYS[:1]


async def test_urls_with_unusual_path_and_query_encodings_are_signed_correctly(installation, connection, gateway, s3):
    urls = {
        "a:b@c/": "a:b@c?note=a/b:c,d",
        "ü~/": "%c3%bc%7E?z=%c3%bc%7e&a=1&a=2",
        "a+b c/": "a+b%20c?note=a+b%20c%2Bd&flag&empty=",
        "(x)=y/": "(x)=y?a.b=x=y&a-b=*&a=",
    }
    installation.configure({f"d{n}": bucket(f"{gateway}/mirror/{url}") for n, url in enumerate(urls.values())})
    await installation.start()
    for number, prefix in enumerate(urls):
        await deliver(connection, "saved", f"d{number}", ["1"])
        assert stored(s3, prefix) == {"1": {"key": "1"}}


@pytest.mark.parametrize(
    ("key", "secret", "code"),
    [
        (WRITER[0], "another-secret", "SignatureDoesNotMatch"),
        ("AKIAUNKNOWN000000000", WRITER[1], "InvalidAccessKeyId"),
        (*READER, "AccessDenied"),
    ],
)
async def test_wrong_access_key_gets_403_and_ping_suggests_what_to_check(installation, gateway, s3, key, secret, code):
    use(installation, key, secret)
    installation.configure({"mirror": bucket(f"{gateway}/mirror/refused")})
    pinged = json.loads((await installation.command("ping", "mirror", "--json")).output)
    assert (pinged["status"], stored(s3, "refused/")) == (403, {})
    assert code in pinged["response"]
    assert "s3:PutObject" in pinged["advice"]
