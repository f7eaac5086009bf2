"""Behavior common to all three cloud SDKs: a failure ends in time, suggests a fix, and never reveals a token."""

import functools
import json
import logging
import subprocess
import sys
import traceback
from concurrent.futures import ThreadPoolExecutor

import pytest

from relay.identity.aws import Aws
from relay.identity.azure import Azure
from relay.identity.errors import IdentityError
from relay.identity.extras import missing_extra_error
from relay.identity.google import Google
from tests.support.fake_clouds import POD_TOKEN

MODULES = {"aws": "botocore", "google": "google.auth", "azure": "azure.identity"}
FETCHERS = {
    "aws": lambda: lambda identity=Aws(None): identity.database_token("db.example", 5432, "relay"),  # noqa: B008
    "google": lambda: lambda: Google().id_token("https://billing.example"),
    "azure": lambda: functools.partial(Azure().token, "api://billing/.default"),
}


def failure(fetch):
    with pytest.raises(IdentityError) as raised:
        fetch()
    assert "secret-" not in "".join(traceback.format_exception(raised.value))
    return str(raised.value)


def failures():
    """Returns each cloud's error message. The calls run concurrently, because each SDK sleeps between retries."""
    with ThreadPoolExecutor() as threads:
        return dict(zip(FETCHERS, threads.map(failure, [make() for make in FETCHERS.values()]), strict=True))


@pytest.fixture(autouse=True)
def no_token_in_the_log(caplog, capfd):
    # Use a separate handler, because pytest also attaches caplog's handler to loggers that do not propagate.
    handler = logging.StreamHandler(sys.stderr)
    logging.getLogger().addHandler(handler)
    with caplog.at_level(logging.DEBUG):
        yield
    logging.getLogger().removeHandler(handler)
    assert "secret-" not in capfd.readouterr().err


@pytest.mark.parametrize(
    ("cloud", "remedy"),
    [
        ("aws", "AccessDenied: let the trust policy"),
        ("google", "roles/iam.workloadIdentityUser"),
        ("azure", "AADSTS700213: give the identity a federated credential"),
    ],
)
def test_denied_token_request_suggests_the_permission_and_succeeds_once_granted(request, cloud, remedy):
    server, fetch = request.getfixturevalue(cloud), FETCHERS[cloud]()
    server.refusing = True
    assert remedy in failure(fetch)
    server.refusing = False
    token = fetch()
    assert server.issued[-1] in token.value
    assert server.issued[-1] not in repr(token)


def test_pod_identity_agent_rejection_mentions_the_eks_service_principal(aws_container):
    aws_container.refusing = True
    assert "pods.eks.amazonaws.com" in failure(FETCHERS["aws"]())


def test_unreachable_token_server_error_suggests_allowing_network_access(aws, google, azure):
    with aws.down(), google.down(), azure.down():
        messages = failures()
    assert [cloud for cloud, message in messages.items() if "let this process reach" not in message] == []


def test_token_request_times_out_if_the_server_never_responds(aws, google, azure):
    with aws.slow(), google.slow(), azure.slow():
        messages = failures()
    assert [cloud for cloud, message in messages.items() if "did not answer" not in message] == []
    assert max(len(each.calls) for each in (aws, google, azure)) <= 2


@pytest.mark.parametrize("body", [POD_TOKEN, json.dumps({"token": POD_TOKEN})])
def test_malformed_response_is_not_quoted(aws, google, azure, body):
    aws.token_response = google.token_response = azure.token_response = 200, body
    assert failures().keys() == FETCHERS.keys()


@pytest.mark.parametrize("cloud", FETCHERS)
def test_token_with_a_line_break_is_rejected(request, cloud):
    request.getfixturevalue(cloud).fixed = "secret-token\nHost: other"
    fetch = Google().database_token if cloud == "google" else FETCHERS[cloud]()
    assert "not printable" in failure(fetch)


@pytest.mark.parametrize("cloud", FETCHERS)
def test_already_expired_token_error_mentions_the_clock(request, cloud):
    request.getfixturevalue(cloud).lifetime_s = -60
    assert "clock" in failure(FETCHERS[cloud]())


@pytest.mark.parametrize("cloud", FETCHERS)
def test_missing_sdk_error_mentions_the_package_extra_to_install(monkeypatch, cloud):
    assert missing_extra_error(cloud) is None
    for name in {MODULES[cloud], *(name for name in sys.modules if name.startswith(MODULES[cloud]))}:
        monkeypatch.setitem(sys.modules, name, None)
    with pytest.raises(IdentityError, match=rf"pip install '\.\[{cloud}\]'") as raised:
        FETCHERS[cloud]()()
    assert (raised.value.missing_extra, missing_extra_error(cloud)) == (True, str(raised.value))


def test_no_library_is_imported_before_its_first_use():
    rooms = "relay.identity.aws, relay.identity.google, relay.identity.azure"
    probe = f"import sys, {rooms}; print([name for name in {list(MODULES.values())} if name in sys.modules])"
    assert subprocess.run([sys.executable, "-c", probe], capture_output=True, text=True, check=True).stdout == "[]\n"
