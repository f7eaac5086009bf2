"""Google identities with the real google-auth library, against a fake metadata server."""

import json

import pytest
from cryptography.hazmat.primitives import serialization
from cryptography.hazmat.primitives.asymmetric import rsa
from google.auth import jwt

from relay.identity.errors import IdentityError
from relay.identity.google import DATABASE_SCOPE, Google
from tests.support.fake_clouds import ACCOUNT

AUDIENCE = "https://billing-abc.a.run.app"


def test_id_token_is_requested_for_the_given_audience(google):
    token = Google().id_token(AUDIENCE)
    [call] = google.calls
    assert (call.fields["audience"], [token.value]) == (AUDIENCE, google.issued)
    assert 3500 < token.lifetime_s <= 3600


def test_database_token_has_only_the_login_scope(google):
    token = Google().database_token()
    [call] = google.calls
    assert call.fields["scopes"] == "https://www.googleapis.com/auth/sqlservice.login"
    assert [token.value] == google.issued


def test_key_file_takes_precedence_over_the_metadata_server(google, azure, tmp_path, monkeypatch):
    key = rsa.generate_private_key(65537, 2048)
    pem = key.private_bytes(serialization.Encoding.PEM, serialization.PrivateFormat.PKCS8, serialization.NoEncryption())
    # Any OAuth 2 endpoint can stand in for Google's.
    address = f"{azure.environment['AZURE_AUTHORITY_HOST']}{azure.environment['AZURE_TENANT_ID']}/oauth2/v2.0/token"
    azure.token_response = 200, json.dumps({"access_token": "of-the-key", "expires_in": 3600})
    account = {"type": "service_account", "client_email": ACCOUNT, "private_key": pem.decode(), "token_uri": address}
    (tmp_path / "key.json").write_text(json.dumps(account | {"project_id": "project"}))
    monkeypatch.setenv("GOOGLE_APPLICATION_CREDENTIALS", str(tmp_path / "key.json"))
    assert (Google().database_token().value, google.calls) == ("of-the-key", [])
    assert jwt.decode(azure.calls[0].fields["assertion"], verify=False)["iss"] == ACCOUNT


def test_user_credentials_yield_a_database_token_with_only_the_login_scope(google, tmp_path, monkeypatch):
    # google-auth ignores the token URL in a user's credentials file, so patch the library's default.
    monkeypatch.setattr(
        "google.oauth2.credentials._GOOGLE_OAUTH2_TOKEN_ENDPOINT", f"http://127.0.0.1:{google.port}/token"
    )
    login = {
        "type": "authorized_user",
        "client_id": "gcloud",
        "client_secret": "secret",
        "refresh_token": "of-the-user",
    }
    (tmp_path / "login.json").write_text(json.dumps(login))
    monkeypatch.setenv("GOOGLE_APPLICATION_CREDENTIALS", str(tmp_path / "login.json"))
    monkeypatch.setenv("GOOGLE_CLOUD_PROJECT", "project")  # otherwise google-auth runs gcloud
    assert [Google().database_token().value] == google.issued
    [call] = google.calls
    assert (call.fields["refresh_token"], call.fields.get("scope")) == ("of-the-user", DATABASE_SCOPE)


@pytest.mark.usefixtures("google")
def test_missing_key_file_error_mentions_its_environment_variable(tmp_path, monkeypatch):
    monkeypatch.setenv("GOOGLE_APPLICATION_CREDENTIALS", str(tmp_path / "missing.json"))
    with pytest.raises(IdentityError, match="GOOGLE_APPLICATION_CREDENTIALS"):
        Google().id_token(AUDIENCE)


def test_unlinked_service_account_error_mentions_the_gke_annotation(google):
    google.token_response = 404, "Your Kubernetes service account is not annotated with a target Google service account"
    with pytest.raises(IdentityError, match=r"404: .*iam\.gke\.io/gcp-service-account"):
        Google().id_token(AUDIENCE)
