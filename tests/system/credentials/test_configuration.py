"""Credential settings: documented forms are accepted, and errors name the setting without showing its value."""

import json
import pprint
import re
import traceback
from pathlib import Path

import pytest
import yaml
from pydantic_core import to_json

from relay.config import refresh_secrets, warnings
from relay.config.changes import Configuration, changed_keys
from relay.model.destination import OAuth2, StaticAuth
from tests.support.config_loading import Load, LoadErrors
from tests.support.markdown import snippet

SHOP = "destinations: {shop: {url: 'https://shop.example', %s}}"
SHOP_KEY = "destinations.shop"
HIDDEN = "hunter2-hidden"
ASCII = "may contain only visible ASCII characters, and spaces and tabs between them"
OUTSIDE = "is outside the destination's egress policy (public)"
UNSENT = "contains {timestamp}, but no header sends the timestamp: set"
PLAIN = "plain http to a.example: use https, or set"
URL = "token_url: 'https://a.example'"
OAUTH2 = "client_id: relay, client_secret: {env: K}"


@pytest.mark.parametrize(
    ("keys", "why"),
    [
        (f"signatures: [{{preset: {HIDDEN}, secret: {{env: K}}}}]",
         "signatures[0].preset: must be 'github', 'shopify', 'slack' or 'stripe'"),
        ("signatures: [{secret: {env: K}}]", "signatures[0].header: not set, and there is no default"),
        (f"signatures: [{{preset: github, secret: {HIDDEN}}}]",
         "signatures[0].secret: must be a secret reference: {env: NAME} or {file: PATH}"),
        ("signatures: [{preset: github, secret: {env: NOPE}}]",
         "signatures[0].secret: environment variable NOPE is not set or empty"),
        (f"signatures: [{{preset: github, secret: {{env: K}}, algorithm: {HIDDEN}}}]",
         "signatures[0].algorithm: must be 'sha256', 'sha512' or 'sha1'"),
        (f"signatures: [{{header: X-A, secret: {{env: K}}, content: '{{body}}{{{HIDDEN.replace('-', '_')}}}'}}]",
         "signatures[0].content: has an unknown field; the fields here are {body}, {timestamp}, {id}"),
        ("signatures: [{header: X-A, secret: {env: K}, content: '{id}'}]",
         "signatures[0].content: does not contain {body}: anybody could replace the payload of a signed request"),
        ("signatures: [{header: X-A, secret: {env: K}, prefix: '{body}'}]",
         "signatures[0].prefix: has an unknown field; the fields here are {timestamp}, {id}"),
        ("signatures: [{header: X-A, secret: {env: K}, content: '{timestamp}{body}'}]",
         f"signatures[0].content: {UNSENT} {SHOP_KEY}.signatures[0].timestamp_header"),
        ("signatures: [{header: webhook-signature, secret: {env: K}}]",
         "signatures[0].header: header 'webhook-signature' is set by the relay and cannot be replaced"),
        ("signatures: [{preset: github, secret: {env: K}}, {header: x-hub-signature-256, secret: {env: K}}]",
         "signatures[1].header: is the same header as destinations.shop.signatures[0].header"),
        ("signatures: [{preset: github, secret: {env: K}}], headers: {X-HUB-signature-256: a}",
         "signatures[0].header: is the same header as destinations.shop.headers.X-HUB-signature-256"),
        ("signatures: [{preset: github, secret: {env: K}}], signed: false",
         "signatures: 1 listed, but destinations.shop.signed is false; remove one of the two"),
        ("signed: false, auth: {}",
         "auth: has no authentication method; set exactly one of bearer, basic, oauth2, aws, google or azure"),
        ("signed: false, auth: {bearer: {env: K}, basic: {username: a, password: {env: K}}}",
         "auth: has bearer and basic; set exactly one of bearer, basic, oauth2, aws, google or azure"),
        (f"signed: false, auth: {{bearer: {HIDDEN}}}",
         "auth.bearer: must be a secret reference: {env: NAME} or {file: PATH}"),
        ("signed: false, auth: {bearer: {env: BROKEN}}",
         f"auth.bearer: the value of header 'Authorization' {ASCII}"),
        ("signed: false, auth: {basic: {username: 'a:b', password: {env: K}}}",
         "auth.basic.username: contains a colon, which is not allowed in an HTTP Basic username"),
        ("signed: false, auth: {bearer: {env: K}}, headers: {authorization: {env: K}}",
         "auth: is the same header as destinations.shop.headers.authorization"),
        (f"signed: false, headers: {{Authorization: {{env: K}}}}, auth: {{oauth2: {{{URL}, {OAUTH2}}}}}",
         "auth: is the same header as destinations.shop.headers.Authorization"),
        (f"signed: false, auth: {{oauth2: {{token_url: 'http://a.example', {OAUTH2}}}}}",
         f"auth.oauth2.token_url: {PLAIN} {SHOP_KEY}.insecure_http to true (it is false)"),
        (f"signed: false, egress: public, auth: {{oauth2: {{token_url: 'https://10.0.0.1', {OAUTH2}}}}}",
         f"auth.oauth2.token_url: 10.0.0.1 {OUTSIDE}; {SHOP_KEY}.egress does not allow it"),
        (f"signed: false, auth: {{oauth2: {{{OAUTH2}}}}}", "auth.oauth2.token_url: not set, and there is no default"),
        (f"signed: false, auth: {{oauth2: {{token_url: 'https://a.example', {OAUTH2}, auth_style: {HIDDEN}}}}}",
         "auth.oauth2.auth_style: must be 'header', 'header_unencoded' or 'body'"),
    ],
)  # fmt: skip
def test_invalid_credential_error_names_the_setting_but_not_the_value(refused: LoadErrors, keys: str, why: str) -> None:
    [line] = refused(SHOP % keys, K=HIDDEN, BROKEN=f"{HIDDEN}\nX-Injected: 1")
    assert line == f"relay.yaml:1: {SHOP_KEY}.{why}"


@pytest.mark.parametrize(
    "url", [HIDDEN, f"ftp://{HIDDEN}", f"https://{HIDDEN}@a.example", f"https://a.example/#{HIDDEN}"]
)
def test_invalid_secret_url_is_rejected_without_showing_its_value(refused: LoadErrors, url: str) -> None:
    [line] = refused("destinations: {shop: {url: {env: K}, signed: false}}", K=url)
    advice = "not a valid webhook URL; expected https://HOST/PATH, without user, password or fragment"
    assert line == f"relay.yaml:1: destinations.shop.url: env K: {advice}"


def test_secret_url_is_rejected_if_plain_http_or_unset(refused: LoadErrors) -> None:
    [line] = refused("destinations: {shop: {url: {env: K}, signed: false}}", K=f"http://a.example/{HIDDEN}")
    assert line.startswith("relay.yaml:1: destinations.shop.url: plain http to a.example: use https")
    [line] = refused("destinations: {shop: {url: {env: NOPE}, signed: false}}")
    assert line == "relay.yaml:1: destinations.shop.url: environment variable NOPE is not set or empty"


def test_warning_about_overlapping_topics_compares_secret_urls_without_showing_them(loaded: Load) -> None:
    each = (f"{name}: {{url: {{env: {name.upper()}}}, signed: false, topics: [a]}}" for name in "abc")
    text = f"destinations: {{{', '.join(each)}}}"
    [warning] = warnings(loaded(text, A=f"https://a.example/{HIDDEN}", B="https://a.example/"))
    assert warning.startswith("destinations.a and destinations.b have overlapping topics")
    assert HIDDEN not in warning


@pytest.mark.parametrize(
    ("auth", "header"),
    [
        ("{bearer: {file: TOKEN}}", "Bearer abc.def"),
        ("{basic: {username: Aladdin, password: {env: PASSWORD}}}", "Basic QWxhZGRpbjpvcGVuIHNlc2FtZQ=="),
        ("{basic: {username: {env: USERNAME}, password: {env: PASSWORD}}}", "Basic TcO8bGxlcjpvcGVuIHNlc2FtZQ=="),
    ],
)
def test_bearer_and_basic_settings_resolve_to_an_authorization_header(
    loaded: Load, tmp_path: Path, auth: str, header: str
) -> None:
    (tmp_path / "token").write_text("abc.def\n")
    text = SHOP % f"signed: false, auth: {auth.replace('TOKEN', str(tmp_path / 'token'))}"
    [shop] = loaded(text, PASSWORD="open sesame", USERNAME="Müller").resolved_destinations()
    assert shop.auth == StaticAuth(*header.split())


def test_oauth2_accepts_scope_audience_auth_style_and_a_secret_token_url(loaded: Load) -> None:
    more = "token_url: {env: URL}, scope: a b, audience: c, auth_style: body"
    [shop] = loaded(
        SHOP % f"signed: false, auth: {{oauth2: {{{OAUTH2}, {more}}}}}", K="s", URL="https://a.example/t"
    ).resolved_destinations()
    assert shop.auth == OAuth2("https://a.example/t", "relay", "s", "a b", "c", "body")
    assert shop.headers == (("Authorization", ""),)


def test_changed_credential_is_reported_by_its_setting_name(loaded: Load) -> None:
    def configuration(secret: str) -> Configuration:
        settings = loaded(
            f"""
            destinations:
              a: {{url: {{env: U}}, signatures: [{{preset: github, secret: {{env: K}}}}], auth: {{bearer: {{env: K}}}}}}
              b:
                url: https://b.example
                signed: false
                auth: {{oauth2: {{token_url: 'https://c.example', {OAUTH2}}}}}
            """,
            K=secret,
            U=f"https://a.example/{secret}",
        )
        return Configuration(settings, settings.resolved_destinations())

    assert changed_keys(configuration("one"), configuration("one")) == []
    assert changed_keys(configuration("one"), configuration("two")) == [
        "destinations.a.auth.bearer", "destinations.a.signatures", "destinations.a.url",
        "destinations.b.auth.oauth2.client_secret",
    ]  # fmt: skip


def test_secret_files_are_reread_even_if_the_config_file_is_invalid(loaded: Load, tmp_path: Path) -> None:
    files = {name: tmp_path / name for name in ("a", "b", "c")}
    each = (
        f"{name}: {{url: 'https://{name}.example', signed: false, auth: {{bearer: {{file: {file}}}}}}}"
        for name, file in files.items()
    )
    for file in files.values():
        file.write_text("one")
    before = loaded(f"database: {{dsn: 'host=h'}}\ndestinations: {{{', '.join(each)}}}")
    destinations = before.resolved_destinations()
    (tmp_path / "relay.yaml").write_text("nonsense")
    files["a"].write_text("two")
    files["b"].unlink()
    with pytest.MonkeyPatch.context() as patch:
        patch.delenv("RELAY_CONFIG", raising=False)
        found = refresh_secrets(before, destinations)
    # One destination's missing secret file does not prevent the other destinations' secrets from being refreshed.
    assert [each.auth.credential for each in found] == ["two", "one", "one"]


def test_credentials_do_not_appear_in_reprs_dumps_or_tracebacks(loaded: Load) -> None:
    settings = loaded(
        f"""
        destinations:
          shop:
            url: {{env: U}}
            secrets: [{{env: A}}]
            signatures: [{{preset: stripe, secret: {{env: K}}}}]
            auth: {{oauth2: {{token_url: {{env: U}}, {OAUTH2}}}}}
          mail: {{url: 'https://a.example', signed: false, auth: {{basic: {{username: a, password: {{env: K}}}}}}}}
        """,
        K=HIDDEN, U=f"https://a.example/{HIDDEN}", A="whsk_" + "QUJD" * 10 + "QUI=",
    )  # fmt: skip
    destinations = settings.resolved_destinations()

    def crash() -> None:
        kept = settings, destinations, settings.origin
        raise RuntimeError(len(kept))

    try:
        crash()
    except RuntimeError as error:
        report = "".join(traceback.TracebackException.from_exception(error, capture_locals=True).format())
    shown = (
        report
        + repr(settings)
        + pprint.pformat(destinations)
        + str(settings.model_dump())
        + to_json(settings, fallback=repr).decode()
    )
    assert "destinations = " in report
    for form in (HIDDEN, "QUJDQUJD", "ABCABC", json.dumps(HIDDEN)):
        assert form not in shown


def test_documented_credentials_example_loads_and_shows_auth_methods_and_presets(loaded: Load, tmp_path: Path) -> None:
    text = snippet("docs/reference/configuration.md", "credentials")
    secrets = dict.fromkeys(re.findall(r"env: (\w+)", text), "https://hooks.example/secret")
    secrets |= {name: "whsec_" + "QUJD" * 8 for name in secrets if name.endswith("_SIGNING")}
    secrets |= {name: "whsk_" + "QUJD" * 10 + "QUI=" for name in secrets if name.endswith("_ED25519")}
    for path in re.findall(r"file: (/\S+?)[ }]", text):
        (tmp_path / Path(path).name).write_text("token")
        text = text.replace(path, str(tmp_path / Path(path).name))
    found = {each.name: each for each in loaded(text, **secrets).resolved_destinations()}
    shown = yaml.safe_load(text)["destinations"]
    assert found.keys() == shown.keys()
    assert {form for each in shown.values() for form in each.get("auth", {})} == {"bearer", "basic", "oauth2"}
    presets = {each.get("preset") for keys in shown.values() for each in keys.get("signatures", [])}
    assert presets == {"github", "shopify", "slack", "stripe", None}
