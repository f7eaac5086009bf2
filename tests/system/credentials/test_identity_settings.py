"""Cloud identity settings (AWS, Google, Azure), and the related behavior that needs no vendor SDK."""

from dataclasses import replace

import pytest

from relay.model.destination import AwsIdentity, Destination, GoogleIdentity
from relay.operator.direct_delivery import synthetic_job
from relay.rules.diagnosis.fingerprints import fingerprint_input
from relay.rules.requests.aws_signing import signed_headers
from relay.rules.requests.headers import build_headers

SHOP = "destinations: {shop: {url: 'https://shop.example', signed: false, %s}}"
PLAIN = Destination("shop", "https://shop.example/")


@pytest.mark.parametrize(
    ("keys", "why"),
    [
        ("auth: {aws: {}}", "auth.aws.service: not set, and there is no default"),
        ("auth: {aws: {service: 'a/b'}}", "auth.aws.service: expected a signing name, such as lambda or execute-api"),
        ("auth: {aws: {service: s3, region: EU West}}", "auth.aws.region: expected a region, such as eu-west-1"),
        ("auth: {aws: {service: s3, role_arn: relay}}", "auth.aws.role_arn: expected arn:aws:iam::ID:role/NAME"),
        ("auth: {aws: {service: s3, regoin: a}}",
         ("auth.aws.regoin: unknown key; did you mean region? AWS region of the receiver. "
          "Default: the replica's region, from `AWS_REGION` or the AWS profile.")),
        ("auth: {aws: {service: s3}}, headers: {x-amz-date: a}",
         "auth: is the same header as destinations.shop.headers.x-amz-date"),
        ("auth: {google: }", "auth: has no authentication method; write `google: {}` for the default audience"),
        ("auth: {google: {audience: a b}}", "auth.google.audience: expected a URL or a client id, without spaces"),
        ("auth: {azure: {scope: 'api://a'}}",
         "auth.azure.scope: expected the receiver's application ID URI followed by /.default"),
        ("auth: {azure: {scope: a/.default, client_id: relay}}", "auth.azure.client_id: expected a UUID"),
        ("auth: {google: {}, aws: {service: s3}}",
         "auth: has aws and google; set exactly one of bearer, basic, oauth2, aws, google or azure"),
    ],
)  # fmt: skip
def test_invalid_cloud_identity_setting_is_rejected(refused, keys, why):
    assert refused(SHOP % keys) == [f"relay.yaml:1: destinations.shop.{why}"]


@pytest.mark.parametrize("section", ["defaults", "endpoints"])
def test_cloud_identity_is_rejected_under_defaults_and_endpoints(refused, section):
    [line] = refused(f"{section}: {{auth: {{google: {{}}}}}}")
    assert line.startswith(f"relay.yaml:1: {section}.auth: unknown key")


def test_producer_cannot_set_x_amz_or_authorization_headers_with_aws_auth():
    own = {"X-Amz-Target": "AmazonSQS.PurgeQueue", "x-amz-copy-source": "/a/b", "authorization": "a", "X-Shop": "1"}
    job = replace(synthetic_job("shop", "t", "{}"), headers=own)
    operators = (("X-Amz-Storage-Class", "GLACIER"), ("Authorization", ""))
    sent = build_headers(job, replace(PLAIN, headers=operators, auth=AwsIdentity("s3")), 0)
    assert sent[-3:] == [*operators, ("X-Shop", "1")]
    assert list(signed_headers(sent)) == ["Content-Type", "Idempotency-Key", "X-Amz-Storage-Class"]
    assert own.items() <= set(build_headers(job, PLAIN, 0))


def test_config_fingerprint_depends_on_the_cloud_provider_but_not_the_region():
    one, other = (replace(PLAIN, auth=AwsIdentity("lambda", region)) for region in ("eu-west-1", None))
    assert fingerprint_input(one) == fingerprint_input(other)
    assert len({fingerprint_input(each) for each in (PLAIN, one, replace(PLAIN, auth=GoogleIdentity("a")))}) == 3
