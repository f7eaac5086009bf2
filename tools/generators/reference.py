"""The page docs/reference/configuration.md, which `make generate` writes from the settings."""

from collections.abc import Iterator, Mapping
from typing import Any

from relay.config import Settings
from relay.config.value_types import YEAR_S
from tests.support.pages import ROOT, inline_code, table
from tests.support.settings_schema import described_schema

PAGE = ROOT / "docs/reference/configuration.md"

_INTRODUCTION = """\
# Configuration

Most installations need only the keys that are marked **Everyday**; [a small deployment](../deploy/small.md) has a whole
file. [How the file is read](#how-the-file-is-read) explains variables, secrets and reloads.

A key of the type seconds is more than 0 and at most a year. It takes a number, or a duration with the units `ms`, `s`,
`m`, `h`, `d` and `w`, such as `30s`, `1.5h`, `1h30m` or `5 minutes`. So do its variable and its value in the chart.

This page is generated from the code by `make generate`.
"""

_READING = """\
## How the file is read

The relay reads a YAML 1.2 file: the one given by `--config PATH`, else by `RELAY_CONFIG`, else `relay.yaml` in the
working directory if it exists. An environment variable overrides a key in the file, and the file overrides the
defaults below. A variable replaces the whole key that it names. Lists and mappings are written as JSON in a variable,
and an empty variable counts as not set. Destinations can be set only in the file.

Secrets are given by reference: `{env: NAME}` reads an environment variable, `{file: PATH}` reads a file. Relative paths
start at the working directory. Secrets are never printed.

As YAML 1.2 specifies, dates and words such as `yes` and `no` are text. In a file that begins with `%YAML 1.1`, numbers
follow that version: `010` is 8, and `1:30` is 90. Anchors, aliases and merge keys are supported; an alias stands for
the latest anchor of its name. Tags of other programs are errors. Text that begins with `*`, `&`, `!`, `%` or `@` must
be in quotes. With what aliases repeat, a file may have 200,000 values and 16 MiB of text.

Unknown keys, duplicate keys and unknown `RELAY_` variables are errors, except variables that the file refers to and
those that Kubernetes sets for a Service.

A new setting never takes over a variable that the file refers to. Still, give your own variables names without
`RELAY_`; [the rule for such a name](../stability.md#variables-with-the-name-of-a-setting) has exceptions for older
settings.

A running replica reloads the file when it changes, or when the content of a file that it names changes. It applies all
changes or, if there is an error, none. Even then it keeps reading the secrets of the configuration in use, since other
programs may renew them. Changes of `database`, `endpoints`, `portal`, `replica`, `tracing` and `web`, and of
environment variables, take effect at the next start.
"""

_RULES = """\
## Rules between keys

- Every `deadline_s` + 5 < `replica.lease_s`, and < `replica.drain_s` if that is set.
- A `replica.drain_s` that is set leaves 10 s of `replica.termination_grace_s`, or half of it, for the last outcomes.
- `retry.base_s` ≤ `retry.cap_s`.
- `signed: true` requires `secrets` or `signatures`; `signed: false` forbids them.
- No two of `headers`, `signatures` and `auth` may set the same header.
- `httpx` cannot be combined with `auth`.
- `http://` to a host other than loopback requires `insecure_http: true`.
- `tls.client_key_file` requires `tls.client_certificate_file`.
- The headers `Authorization` and `Cookie` must be given by reference.
- `endpoints` requires `keys` and `topics`, and `collect_disabled_s` ≤ `discard_after_s`.
- `portal.port` must differ from `web.port`.
- `{database}` in a `key_suffix` or in a path of `requests` requires `databases`.
- The entry `relay.ping` of `requests` cannot be a DELETE. For PUT and PATCH it needs a fixed path of its own.
"""

_FILES = """\
## How files may be saved

- **The configuration and secrets** may be UTF-8, UTF-16 or UTF-32, with a byte order mark, any line ends, and blank
  lines around the content.
- **In the configuration**, a no-break space or an invisible character outside quotes and comments is reported with its
  line and column.
- **`secrets`, bearer and dashboard tokens, URLs and headers** lose spaces and invisible characters at their ends.
- **Passwords, client secrets and the keys of `signatures`** keep them, since any text is valid there. `relay check`
  warns of them. It also warns of a byte order mark, because the other side may read it as a part of the secret.
- **Certificates and private keys** are PEM in UTF-8, with or without a byte order mark, with LF or CRLF. `relay check`
  names a file that is UTF-16, binary or indented, or that has lost its line breaks. This includes the database's files
  and those in `SSL_CERT_FILE` and `OTEL_*`. A destination's key must not have a passphrase.
- **libpq's password file and service file** are UTF-8 without a byte order mark. `relay check` names one that is not.

A secret in an environment variable is read like one in a UTF-8 file. Only the first byte order mark is dropped, so a
secret that really begins with U+FEFF needs two.
"""

_CREDENTIALS = """\
## Credentials

What a receiver may ask for, each form once. A destination may combine several `secrets` and `signatures` with one
`auth`.

<!-- test: credentials -->
```yaml
destinations:
  billing: # Standard Webhooks
    url: https://billing.example/hooks
    secrets: [{env: BILLING_SIGNING}] # whsec_…
  partner: # Standard Webhooks with a public key: `relay check` prints it for the receiver
    url: https://partner.example/hooks
    secrets: [{env: PARTNER_ED25519}] # whsk_…, from: echo "whsk_$(openssl rand -base64 32)"
  chat: # the URL is the credential
    url: {env: CHAT_URL}
    signed: false
  existing: # receivers that verify the signatures of other services
    url: https://existing.example/hooks
    signatures:
      - {preset: github, secret: {env: GITHUB_SECRET}}
      - {preset: shopify, secret: {env: SHOPIFY_SECRET}}
      - {preset: slack, secret: {env: SLACK_SECRET}}
      - {preset: stripe, secret: {env: STRIPE_SECRET}}
  own: # any other HMAC
    url: https://own.example/hooks
    signatures:
      - secret: {env: OWN_SECRET}
        header: X-Signature
        algorithm: sha512
        encoding: base64
        prefix: "v1="
        content: "{timestamp}:{id}:{body}"
        timestamp_header: X-Timestamp
  gateway: # OAuth 2.0
    url: https://gateway.example/hooks
    signed: false
    auth:
      oauth2:
        token_url: https://login.example/oauth2/token
        client_id: relay
        client_secret: {env: GATEWAY_SECRET}
        scope: hooks.write
  cluster: # a token that another program renews, such as Kubernetes, Vault, SPIFFE or a sidecar
    url: https://cluster.example/hooks
    signed: false
    auth: {bearer: {file: /var/run/secrets/tokens/hooks} }
  legacy: # HTTP Basic
    url: https://legacy.example/hooks
    signed: false
    auth: {basic: {username: relay, password: {env: LEGACY_PASSWORD}}}
```
"""

_OF_ALL_SECONDS = [("exclusiveMinimum", 0), ("maximum", YEAR_S)]
_TYPES = {"boolean": "`true`, `false`", "string": "text", "integer": "whole number"}

Schema = Mapping[str, Any]
#: The key, its type, its default and its meaning.
Row = tuple[str, str, str, str]


def reference() -> str:
    """Return the page as Markdown."""
    schema = described_schema()
    sections = schema["$defs"]
    parts = [_INTRODUCTION]
    for name in dict.fromkeys(["destinations", "defaults", *schema["properties"]]):
        about = schema["properties"][name]
        if name == "destinations":
            inherited = sections["Defaults"]["properties"]
            section = sections["DestinationSettings"]
            own = {key: value for key, value in section["properties"].items() if key not in inherited}
            names = "NAME has 1 to 63 of the characters `a-z 0-9 _ -` and begins with a letter or digit.\n\n"
            rows = _rows({**section, "properties": own}, sections, "", "")
            parts.append(f"## `destinations.NAME`\n\n{section['description']}\n{names}{_table(rows, '')}")
        else:
            section = sections[about["$ref"].rpartition("/")[2]]
            rows = _rows(section, sections, f"RELAY_{name.upper()}_", "")
            parts.append(f"## `{name}`\n\n{section['description']}\n\n{_table(rows, name)}")
    return "\n".join([*parts, _READING, _CREDENTIALS, _FILES, _RULES])


def everyday() -> set[str]:
    """Return the settings that the page of a small deployment lists; those of a destination have no section."""
    return {key for row in table("docs/deploy/small.md", "setting") for key in inline_code(row[0])}


def _table(rows: Iterator[Row], section: str) -> str:
    marked, above = everyday(), "" if section in {"", "defaults"} else f"{section}."
    if not above:  # a destination has a `retention` of its own
        marked = {key for key in marked if key.partition(".")[0] not in Settings.model_fields}
    lines = [
        f"| `{key}` | {kind} | {default} | {'**Everyday.** ' if above + key in marked else ''}{meaning} |"
        for key, kind, default, meaning in rows
    ]
    return "| key | type | default | meaning |\n|---|---|---|---|\n" + "\n".join(lines).replace("|  |", "| |") + "\n"


def _rows(section: Schema, sections: Mapping[str, Schema], prefix: str, above: str) -> Iterator[Row]:
    """Yield the rows of a section's keys; `prefix` is that of their variables, `above` the path of the section."""
    required = section.get("required", [])
    for key, schema in section["properties"].items():
        # The schema of a mapping, of one that may be left out, or of a list or a mapping of mappings.
        named = schema.get("additionalProperties") or {}
        options = (schema, *schema.get("anyOf", ()), schema.get("items", {}), named)
        if name := "".join(option.get("$ref", "") for option in options).rpartition("/")[2]:
            kind, below = ("list of mappings", "[].") if "items" in schema else ("mapping", ".NAME." if named else ".")
            meaning = schema.get("description", sections[name]["description"]).replace("\n", " ")
            yield above + key, kind + _variable(prefix, key), "", meaning
            yield from _rows(sections[name], sections, "", f"{above}{key}{below}")
            continue
        default = "**required**" if key in required else _default(schema)
        meaning = schema["description"].replace("\n", " ")
        yield above + key, _type(schema) + _variable(prefix, key), default, meaning


def _variable(prefix: str, key: str) -> str:
    return f"<br>`{prefix}{key.upper()}`" if prefix else ""


def _default(schema: Schema) -> str:
    value = schema.get("default")
    if value is None:
        return "the host's name" if "default" not in schema else ""
    if isinstance(value, bool):
        return f"`{str(value).lower()}`"
    if isinstance(value, float):
        return f"`{value:.10g}`"
    return f"`{value}`" if value not in ("", [], {}) else "none"


def _type(schema: Schema) -> str:
    if options := schema.get("anyOf"):
        return " or ".join(_type(option) for option in options if option.get("type") != "null")
    if values := schema.get("enum"):
        return ", ".join(f"`{value}`" for value in values)
    name = str(schema["type"])
    if schema.get("format") == "seconds":
        own = {name: bound for name, bound in schema.items() if (name, bound) not in _OF_ALL_SECONDS}
        return "seconds, or 0" if own.get("minimum") == 0 and "maximum" not in own else "seconds" + _bounds(own)
    if name == "array":
        return f"list of {_type(schema['items'])}"
    if name == "object":
        return f"name: {_type(schema['additionalProperties'])}"
    return _TYPES.get(name, name) + _bounds(schema)


def _bounds(schema: Schema) -> str:
    signs = {"exclusiveMinimum": ">", "minimum": "≥", "maximum": "≤"}
    return " and".join(f" {sign} {schema[name]}" for name, sign in signs.items() if name in schema)
