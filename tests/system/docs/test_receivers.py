"""The receiver guides: the documented headers match real requests, and the signature verification examples work."""

import base64
import json
import subprocess
import time
from collections.abc import Callable
from dataclasses import replace
from pathlib import Path
from typing import Any

import pytest

from relay.model.delivery import Job
from relay.model.destination import Destination, PrivateKey
from relay.rules.matching.filter_syntax import parse_response_check
from relay.rules.requests.headers import build_headers
from relay.rules.requests.signing import public_key, secret_bytes, signing_key
from tests.support.doc_examples.wire import JOB, deliver
from tests.support.markdown import inline_code, snippet, table

SIGNATURES = "docs/receive/signatures.md"
SECRET = "whsec_" + base64.b64encode(b"a secret of thirty-two bytes, yes").decode()
OTHER = "whsec_" + base64.b64encode(b"another secret of thirty-two byte").decode()
DESTINATION = Destination("billing", "https://billing.example/hooks", secrets=(secret_bytes(SECRET),))

Verified = Callable[[list[str], dict[str, str], bytes], bool]


def _python(name: str) -> Verified:
    names: dict[str, Any] = {}
    exec(snippet(SIGNATURES, name), names)  # noqa: S102 - the page is ours
    found: Verified = names["verified"]
    return found


def _javascript(tmp_path: Path) -> Verified:
    module = tmp_path / "verified.mjs"
    # The module imports only node:crypto, so nothing has to be installed.
    module.write_text(snippet(SIGNATURES, "javascript"))
    program = (
        f"import {{ verified }} from {json.dumps(module.as_uri())};"
        "import { readFileSync } from 'node:fs';"
        "const { secrets, headers, body } = JSON.parse(readFileSync(0, 'utf8'));"
        "console.log(verified(secrets, headers, Buffer.from(body, 'base64')));"
    )

    def verified(secrets: list[str], headers: dict[str, str], body: bytes) -> bool:
        given = json.dumps({"secrets": secrets, "headers": headers, "body": base64.b64encode(body).decode()})
        done = subprocess.run(
            ["node", "--input-type=module", "--eval", program],
            input=given, capture_output=True, check=True, text=True, timeout=60,
        )  # fmt: skip
        is_valid: bool = json.loads(done.stdout)
        return is_valid

    return verified


@pytest.fixture(params=["python library", pytest.param("javascript", marks=pytest.mark.needs("node"))])
def verified(request: pytest.FixtureRequest, tmp_path: Path) -> Verified:
    """The `verified` function of one documented example."""
    return _javascript(tmp_path) if request.param == "javascript" else _python(request.param)


def _signed(job: Job = JOB, destination: Destination = DESTINATION, *, age_s: int = 0) -> dict[str, str]:
    return {name.lower(): value for name, value in build_headers(job, destination, int(time.time()) - age_s)}


async def test_documented_verifier_accepts_a_real_delivery(verified: Verified) -> None:
    arrived = await deliver(JOB, DESTINATION)
    assert verified([SECRET], arrived.lower, arrived.body) is True


def test_documented_verifier_accepts_both_secrets_during_a_rotation(verified: Verified) -> None:
    rotating = replace(DESTINATION, secrets=(secret_bytes(OTHER), secret_bytes(SECRET)))
    assert verified([SECRET], _signed(destination=rotating), JOB.body) is True
    assert verified([OTHER], _signed(destination=rotating), JOB.body) is True
    assert verified([OTHER, SECRET], _signed(), JOB.body) is True


def test_documented_verifier_rejects_a_wrong_secret(verified: Verified) -> None:
    assert verified([OTHER], _signed(), JOB.body) is False


def test_documented_verifier_rejects_a_reserialized_body(verified: Verified) -> None:
    assert verified([SECRET], _signed(), json.dumps(json.loads(JOB.body)).encode()) is False


def test_documented_verifier_rejects_a_changed_webhook_id(verified: Verified) -> None:
    assert verified([SECRET], {**_signed(), "webhook-id": "another"}, JOB.body) is False


@pytest.mark.parametrize("age_s", [330, -330])
def test_documented_verifier_rejects_a_timestamp_more_than_5_minutes_off(verified: Verified, age_s: int) -> None:
    assert verified([SECRET], _signed(age_s=age_s), JOB.body) is False


def test_documented_verifier_accepts_a_timestamp_less_than_5_minutes_old(verified: Verified) -> None:
    assert verified([SECRET], _signed(age_s=240), JOB.body) is True


@pytest.mark.parametrize("signature", ["", "v1,", "v1,bm90IHRoaXM=", "v2,bm90IHRoaXM="])
def test_documented_verifier_rejects_an_empty_or_invalid_signature(verified: Verified, signature: str) -> None:
    assert verified([SECRET], {**_signed(), "webhook-signature": signature}, JOB.body) is False


def test_documented_verifier_rejects_an_unsigned_delivery(verified: Verified) -> None:
    assert verified([SECRET], _signed(destination=replace(DESTINATION, secrets=())), JOB.body) is False


def test_documented_verifier_accepts_a_binary_body(verified: Verified) -> None:
    binary = replace(JOB, body=bytes(range(256)))
    assert verified([SECRET], _signed(binary), binary.body) is True


async def test_documented_header_table_matches_the_sent_headers_in_order() -> None:
    everything = replace(
        JOB,
        headers={"X-Row": "1"},
        redrive=True,
        tenant="acme",
        database_name="north",
        traceparent="00-0af7651916cd43dd8448eb211c80319c-b7ad6b7169203331-01",
        tracestate="vendor=1",
    )
    check = parse_response_check({"contains": "ok"})
    arrived = await deliver(everything, replace(DESTINATION, headers=(("X-Destination", "1"),), success_when=check))
    listed = [
        inline_code(row[0]) or ["X-Destination", "X-Row"] for row in table("docs/reference/requests.md", "header")
    ]
    assert [name for name, _ in arrived.headers] == [name for names in listed for name in names]


def test_documented_public_key_verifier_accepts_only_its_own_destination() -> None:
    key = signing_key("whsk_" + "QUJD" * 10 + "QUI=", "billing")
    assert isinstance(key, PrivateKey)
    headers = _signed(destination=replace(DESTINATION, secrets=(key,)))
    verified: Callable[..., bool] = _python("python public key")
    assert verified("billing", [public_key(key)], headers, JOB.body) is True
    assert verified("search", [public_key(key)], headers, JOB.body) is False
