"""What holds for all three libraries: a failure ends in time, with a remedy, and shows no token."""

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
    """Side by side, since each library waits between its tries."""
    with ThreadPoolExecutor() as threads:
        return dict(zip(FETCHERS, threads.map(failure, [make() for make in FETCHERS.values()]), strict=True))


@pytest.fixture(autouse=True)
def no_token_in_the_log(caplog, capfd):
    # Not the handler of caplog, which pytest also gives to loggers that do not propagate.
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
def test_a_refusal_names_the_permission_and_ends_when_that_is_granted(request, cloud, remedy):
    server, fetch = request.getfixturevalue(cloud), FETCHERS[cloud]()
    server.refusing = True
    assert remedy in failure(fetch)
    server.refusing = False
    token = fetch()
    assert server.issued[-1] in token.value
    assert server.issued[-1] not in repr(token)


def test_a_refusing_agent_of_pod_identity_is_named(aws_container):
    aws_container.refusing = True
    assert "pods.eks.amazonaws.com" in failure(FETCHERS["aws"]())


def test_a_server_that_is_down_is_named(aws, google, azure):
    with aws.down(), google.down(), azure.down():
        said = failures()
    assert [cloud for cloud, sentence in said.items() if "let this process reach" not in sentence] == []


def test_a_server_that_never_answers_ends_the_call(aws, google, azure):
    with aws.slow(), google.slow(), azure.slow():
        said = failures()
    assert [cloud for cloud, sentence in said.items() if "did not answer" not in sentence] == []
    assert max(len(each.calls) for each in (aws, google, azure)) <= 2


@pytest.mark.parametrize("body", [POD_TOKEN, json.dumps({"token": POD_TOKEN})])
def test_a_malformed_response_is_not_quoted(aws, google, azure, body):
    aws.answer = google.answer = azure.answer = 200, body
    assert failures().keys() == FETCHERS.keys()


@pytest.mark.parametrize("cloud", FETCHERS)
def test_a_token_that_would_break_a_header_is_refused(request, cloud):
    request.getfixturevalue(cloud).fixed = "secret-token\nHost: other"
    fetch = Google().database_token if cloud == "google" else FETCHERS[cloud]()
    assert "not printable" in failure(fetch)


@pytest.mark.parametrize("cloud", FETCHERS)
def test_an_expired_token_names_the_clock(request, cloud):
    request.getfixturevalue(cloud).lifetime_s = -60
    assert "clock" in failure(FETCHERS[cloud]())


@pytest.mark.parametrize("cloud", FETCHERS)
def test_a_missing_library_names_its_extra(monkeypatch, cloud):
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
