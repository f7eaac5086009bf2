"""Azure identities with the real azure-identity library, against a fake Microsoft Entra."""

import pytest

from relay.database.connection.identity import fetch_tokens
from relay.identity.azure import Azure
from relay.identity.errors import IdentityError
from relay.model.database_identity import DatabaseIdentity, IdentityDsn
from tests.support.fake_clouds import CLIENT, POD_TOKEN

SCOPE = "api://billing/.default"


def test_pod_token_is_exchanged_for_an_access_token_with_the_requested_scope(azure):
    token = Azure().token(SCOPE)
    [call] = azure.calls
    assert [call.fields[each] for each in ("scope", "client_id", "client_assertion")] == [SCOPE, CLIENT, POD_TOKEN]
    assert [token.value] == azure.issued
    assert 3500 < token.lifetime_s <= 3600


def test_explicit_client_id_overrides_the_default_identity(azure):
    other = "33333333-3333-3333-3333-333333333333"
    Azure(other).token(SCOPE)
    assert [call.fields["client_id"] for call in azure.calls] == [other]


async def test_database_token_scope_matches_the_azure_cloud_of_the_host(azure):
    hosts = (
        "a.postgres.database.azure.com",
        "A.postgres.database.usgovcloudapi.net.",
        "a.postgres.database.chinacloudapi.cn",
    )
    identity = DatabaseIdentity("azure", wait_s=60)
    for host in (*hosts, "alias.example"):
        await fetch_tokens(IdentityDsn(f"host={host} user=relay", identity))
    assert [call.fields["scope"] for call in azure.calls] == [
        "https://ossrdbms-aad.database.windows.net/.default",
        "https://ossrdbms-aad.database.usgovcloudapi.net/.default",
        "https://ossrdbms-aad.database.chinacloudapi.cn/.default",
    ]


def test_missing_credentials_error_suggests_the_workload_identity_label():
    with pytest.raises(IdentityError, match=r"no Azure credentials were found: .*azure\.workload\.identity/use"):
        Azure().token(SCOPE)


def test_missing_token_file_error_mentions_its_environment_variable(azure):
    azure.token_file.unlink()
    with pytest.raises(IdentityError, match="AZURE_FEDERATED_TOKEN_FILE"):
        Azure().token(SCOPE)
