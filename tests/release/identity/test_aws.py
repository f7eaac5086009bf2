"""AWS identities with the real botocore, against fakes of STS and the EKS Pod Identity agent."""

import asyncio
import datetime as dt
import hashlib
from concurrent.futures import ThreadPoolExecutor
from urllib.parse import parse_qs, urlsplit

import pytest
from botocore.session import Session

from relay.identity.aws import MAX_LIFETIME_S, Aws
from relay.identity.errors import IdentityError
from tests.support.fake_clouds import POD_TOKEN, REGION, ROLE
from tests.support.proxies.connect import ConnectProxy

URL = "https://example.lambda-url.eu-west-1.on.aws/hooks"
OTHER_ROLE = "arn:aws:iam::210987654321:role/receiver"


def signed(identity, service="lambda", headers=None):
    return identity.signer(service).sign("POST", URL, headers or {}, b"{}")


def test_web_identity_token_is_exchanged_for_signing_credentials(aws):
    headers = signed(Aws(None), headers={"Content-Type": "application/json"})
    [call] = aws.calls
    assert (call.fields["RoleArn"], call.fields["WebIdentityToken"]) == (ROLE, POD_TOKEN)
    assert headers["X-Amz-Security-Token"] == aws.issued[0]
    assert f"Credential={aws.access_key}/{headers['X-Amz-Date'][:8]}/{REGION}/lambda/" in headers["Authorization"]
    assert "SignedHeaders=content-type;host;x-amz-content-sha256;x-amz-date;" in headers["Authorization"]


def test_credentials_are_fetched_from_the_pod_identity_agent(aws_container):
    assert [signed(Aws(None))["X-Amz-Security-Token"]] == aws_container.issued


def test_configured_role_is_assumed_with_the_pods_credentials(aws):
    headers = signed(Aws("us-east-2", OTHER_ROLE))
    _, assumed = aws.calls
    assert (assumed.fields["RoleArn"], assumed.headers["X-Amz-Security-Token"]) == (OTHER_ROLE, aws.issued[0])
    assert headers["X-Amz-Security-Token"] == aws.issued[1]
    assert "/us-east-2/lambda/" in headers["Authorization"]


@pytest.mark.parametrize(("own", "asked"), [(REGION, REGION), (None, "us-east-2")])
async def test_sts_call_uses_https_proxy_and_prefers_the_region_of_the_process(aws, monkeypatch, own, asked):
    for name in ("AWS_ENDPOINT_URL", "AWS_ENDPOINT_URL_STS", *(() if own else ("AWS_REGION",))):
        monkeypatch.delenv(name)
    async with ConnectProxy() as proxy:
        await proxy.fail(403)
        monkeypatch.setenv("HTTPS_PROXY", proxy.url)
        with pytest.raises(IdentityError):
            await asyncio.to_thread(Aws("us-east-2").signer, "lambda")
    assert (set(proxy.asked), aws.calls) == ({f"sts.{asked}.amazonaws.com:443"}, [])


def test_assume_role_is_signed_for_the_region_of_the_process(aws):
    Aws("us-east-2", OTHER_ROLE).signer("lambda")
    assert f"/{REGION}/sts/" in aws.calls[-1].headers["Authorization"]


async def test_error_suggests_the_no_proxy_variable_if_a_proxy_intercepts_the_metadata_request(monkeypatch):
    monkeypatch.delenv("AWS_EC2_METADATA_DISABLED")
    async with ConnectProxy() as proxy:
        monkeypatch.setenv("HTTP_PROXY", proxy.url)
        with pytest.raises(IdentityError, match="NO_PROXY"):
            await asyncio.to_thread(Aws(REGION).signer, "lambda")
    assert proxy.asked[0] == "http://127.0.0.1:1/latest/api/token"  # conftest.py sets this metadata address


def test_threads_services_and_database_logins_share_one_sts_call(aws):
    identity = Aws(None)
    with ThreadPoolExecutor() as threads:
        list(threads.map(identity.signer, ["lambda", "s3", "es", "execute-api"]))
    identity.database_token("db.example", 5432, "relay")
    assert len(aws.calls) == 1


def test_credentials_that_expire_soon_are_renewed_with_the_rotated_token(aws):
    aws.lifetime_s, identity = 300, Aws(None)
    assert 200 < identity.signer("lambda").lifetime_s <= 300
    aws.lifetime_s = 3600
    aws.token_file.write_text("rotated")
    assert 3500 < identity.signer("lambda").lifetime_s <= 3600
    assert aws.calls[-1].fields["WebIdentityToken"] == "rotated"


def test_failed_renewal_shortly_before_expiry_is_reported_and_retried(aws):
    aws.lifetime_s, identity = 200, Aws(None)
    identity.signer("lambda")
    with aws.down(), pytest.raises(IdentityError, match="did not answer"):
        identity.signer("lambda")
    assert signed(identity)["X-Amz-Security-Token"] == aws.issued[1]


def test_signing_makes_no_sts_call_even_if_the_credentials_expire_soon(aws):
    aws.lifetime_s = 60
    signer = Aws(None).signer("lambda")
    signer.sign("POST", URL, {}, b"")
    assert len(aws.calls) == 1


def test_keys_in_the_environment_sign_without_a_session_token(monkeypatch):
    monkeypatch.setenv("AWS_ACCESS_KEY_ID", "AKIAEXAMPLE")
    monkeypatch.setenv("AWS_SECRET_ACCESS_KEY", "key")
    assert Aws(REGION).signer("s3").lifetime_s == MAX_LIFETIME_S
    assert signed(Aws(REGION)).keys() == {"Authorization", "X-Amz-Date", "X-Amz-Content-SHA256"}


@pytest.mark.usefixtures("aws")
def test_payload_hash_header_is_sent_to_s3_and_opensearch_serverless():
    identity = Aws(None)
    stated = [signed(identity, each)["X-Amz-Content-SHA256"] for each in ("s3", "aoss")]
    assert stated == [hashlib.sha256(b"{}").hexdigest()] * 2


@pytest.mark.usefixtures("aws")
def test_signer_adds_x_amz_date_even_if_the_request_has_a_date_header():
    assert "X-Amz-Date" in signed(Aws(None), headers={"Date": "yesterday"})


def test_database_token_equals_the_token_from_botocores_rds_client(aws, monkeypatch):
    port, user = 5432, "Zoë a+b@c&d"
    token = Aws(None).database_token("db.example", port, user)
    at = dt.datetime.strptime(parse_qs(urlsplit(token.value).query)["X-Amz-Date"][0], "%Y%m%dT%H%M%S%z")
    monkeypatch.setattr("botocore.auth.get_current_datetime", lambda: at)
    keys = {"aws_access_key_id": aws.access_key, "aws_secret_access_key": aws.secret_key}
    client = Session().create_client("rds", REGION, aws_session_token=aws.issued[0], **keys)
    assert (token.value, token.lifetime_s) == (client.generate_db_auth_token("db.example", port, user), 900)


def test_database_token_expires_no_later_than_its_credentials(aws):
    aws.lifetime_s = 120
    assert Aws(None).database_token("db.example", 5432, "relay").lifetime_s <= 120


def test_missing_credentials_error_suggests_the_role_arn_annotation():
    with pytest.raises(IdentityError, match=r"no AWS credentials were found: .*role-arn"):
        Aws(REGION).signer("lambda")


def test_missing_region_error_mentions_aws_region():
    with pytest.raises(IdentityError, match="AWS_REGION"):
        Aws(None).signer("lambda")


def test_missing_token_file_error_mentions_its_environment_variable(aws):
    aws.token_file.unlink()
    with pytest.raises(IdentityError, match="AWS_WEB_IDENTITY_TOKEN_FILE"):
        Aws(None).signer("lambda")


def test_denied_assume_role_error_mentions_the_required_permission(aws, monkeypatch):
    monkeypatch.setenv("AWS_ACCESS_KEY_ID", "AKIAEXAMPLE")
    monkeypatch.setenv("AWS_SECRET_ACCESS_KEY", "key")
    aws.refusing = True
    with pytest.raises(IdentityError, match="AssumeRole with AccessDenied: allow sts:AssumeRole "):
        Aws(None, OTHER_ROLE).signer("lambda")
