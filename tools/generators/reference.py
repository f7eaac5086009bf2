"""Generates docs/reference/configuration.md from the settings, as part of `make generate`."""

import re
from collections.abc import Iterator, Mapping
from typing import Any

from relay.config import Settings
from relay.config.secrets import REFERENCE_SYNTAX
from relay.config.value_types import YEAR_S
from tests.support.markdown import ROOT, inline_code, table
from tests.support.settings_schema import schema_with_descriptions

PAGE = ROOT / "docs/reference/configuration.md"

_INTRODUCTION = """\
# Configuration reference

This page lists every setting in `relay.yaml`, with its type, default and environment variable. Most installations need
only the settings marked **Common**. For a complete example, see the [deployment guide](../deploy/small.md). A *replica*
is a relay process, not a PostgreSQL standby.

Settings of type *seconds* accept a number or a duration, such as `30s`, `1.5h`, `1h30m` or `5 minutes`. The units are
`ms`, `s`, `m`, `h`, `d` and `w`. Durations also work in environment variables and Helm values. Unless noted otherwise,
the value must be greater than 0 and at most one year.

A *reference* is `{env: NAME}` or `{file: PATH}`, and [keeps a secret out of the file](#secret-references).

This page is generated from the source code by `make generate`.
"""

_READING = """\
## Configuration file location

The relay reads the file given by `--config PATH` or, without that option, by `RELAY_CONFIG`. If neither is set, it
reads `relay.yaml` in the working directory, if that file exists.

## Environment variables

Environment variables override the configuration file. A variable replaces the setting's entire value, and an empty
variable is treated as unset. Use JSON for lists and mappings. Destinations and captures have no variables.

An unknown variable that starts with `RELAY_` is an error, unless the configuration file references it or Kubernetes
sets it for a Service.

Avoid the `RELAY_` prefix for your own variables, because a later release may add a setting with the same name. It is an
error to reference another setting's variable, as in a destination with `url: {env: RELAY_PORTAL_URL}`.

## Secret references

`{env: NAME}` reads a secret from an environment variable, and `{file: PATH}` reads it from a file. Relative paths are
resolved from the working directory. The relay never prints these secrets.

A running replica [reloads](../deploy/rollouts.md#reload-the-configuration-without-a-restart) most referenced files when
they change.
"""

_RULES = """\
## Validation rules

In addition to the constraints in the tables, the relay checks these when it loads the configuration:

- If you set `replica.drain_s`, it must be more than 5 s longer than every `deadline_s`. It must also leave time to
  record the final outcomes before `replica.termination_grace_s` ends: 10 s or half of the grace period, whichever is
  less.
- `signed: false` allows neither `secrets` nor `signatures`.
- A header can be set by only one of `headers`, `signatures` and `auth`.
- `httpx` cannot be combined with `auth`.
- `tls.client_key_file` requires `tls.client_certificate_file`.
- `endpoints` requires `keys` and `topics`, and `collect_disabled_s` must not exceed `discard_after_s`.
- `portal.port` must differ from `web.port`.
- You can use `{database}` in `key_suffix` or in a `requests` path or query only if `databases` is set.
- The `relay.ping` entry in `requests` cannot use DELETE, `when`, or an entity or tenant field. With PUT or PATCH,
  it requires a path that no other entry uses.
"""

_FILES = """\
## YAML syntax

The configuration file uses YAML 1.2:

- Unknown keys and duplicate keys are errors, as are custom tags, `!!binary`, `!!omap` and `!!set`.
- Dates and words such as `yes` and `no` are strings.
- Strings that start with `*`, `&`, `!`, `%` or `@`, or that contain a tab, must be quoted.
- Anchors, aliases and merge keys are supported. An alias refers to the most recent anchor with that name.
- After aliases are expanded, the file can contain up to 200,000 values and 16 MiB of text.
- If the file starts with `%YAML 1.1`, numbers are parsed as in YAML 1.1: `010` is 8, and `1:30` is 90.

## File encodings and whitespace

- **Configuration and schema files** can be UTF-8, UTF-16 or UTF-32. **Secret files** must be UTF-8 without NUL bytes.
  A byte order mark (BOM), any line endings, and leading or trailing blank lines are accepted in all of these files.
- **`secrets`, bearer tokens, dashboard tokens, URLs and headers** are trimmed of leading and trailing spaces and
  invisible characters.
- **Passwords, client secrets and `signatures` keys** keep their spaces, because they can contain any character.
  `relay check` warns about surrounding spaces and invisible characters.
- **Certificates and private keys** must be PEM files in UTF-8, with an optional BOM and LF or CRLF line endings.
  A destination's private key must not have a passphrase.
- **The libpq password file and service file** must be UTF-8 without a BOM, which `relay check` verifies.

Secrets in environment variables follow the same rules as secrets in files.
"""

_CREDENTIALS = """\
## Credentials

This example shows common ways to sign and authenticate requests. A destination can combine multiple `secrets` and
`signatures` with one `auth` method.

<!-- test: credentials -->
```yaml
destinations:
  billing: # Standard Webhooks
    url: https://billing.example/hooks
    secrets: [{env: BILLING_SIGNING}] # whsec_…
  partner: # Standard Webhooks with Ed25519; `relay check` prints the public key for the receiver
    url: https://partner.example/hooks
    secrets: [{env: PARTNER_ED25519}] # generate with: echo "whsk_$(openssl rand -base64 32)"
  chat: # the URL is the credential
    url: {env: CHAT_URL}
    signed: false
  existing: # receivers that expect another service's signature format
    url: https://existing.example/hooks
    signatures:
      - {preset: github, secret: {env: GITHUB_SECRET}}
      - {preset: shopify, secret: {env: SHOPIFY_SECRET}}
      - {preset: slack, secret: {env: SLACK_SECRET}}
      - {preset: stripe, secret: {env: STRIPE_SECRET}}
  own: # a custom HMAC signature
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
_MAX_REPEATED_WORDS = 10
_TYPES = {"boolean": "`true`, `false`", REFERENCE_SYNTAX: "reference"}

Schema = Mapping[str, Any]
#: A table row: a setting's key, type, default and description.
Row = tuple[str, str, str, str]


def reference() -> str:
    """Returns the page as Markdown."""
    schema = schema_with_descriptions()
    sections = schema["$defs"]
    parts = [_INTRODUCTION]
    described: dict[str, str] = {}
    for name in dict.fromkeys(["destinations", "defaults", "captures", *schema["properties"]]):
        about = schema["properties"][name]
        if name == "destinations":
            inherited = sections["Defaults"]["properties"]
            section = sections["DestinationSettings"]
            own = {key: value for key, value in section["properties"].items() if key not in inherited}
            names = "NAME is 1 to 63 characters from `a-z 0-9 _ -` and starts with a letter or digit.\n\n"
            rows = _rows({**section, "properties": own}, sections, "", "")
            parts.append(f"## `destinations.NAME`\n\n{section['description']}\n{names}{_table(rows, '', described)}")
        elif name == "captures":
            section = sections["CaptureSettings"]
            rows = _rows(section, sections, "", "")
            parts.append(f"## `captures.NAME`\n\n{section['description']}\n\n{_table(rows, name, described)}")
        else:
            section = sections[about["$ref"].rpartition("/")[2]]
            rows = _rows(section, sections, f"RELAY_{name.upper()}_", "")
            parts.append(f"## `{name}`\n\n{section['description']}\n\n{_table(rows, name, described)}")
    return "\n".join([*map(_linked, parts), _READING, _CREDENTIALS, _RULES, _FILES])


def _linked(text: str) -> str:
    """Turns page paths into links. Descriptions use plain paths because they also appear in the chart's schema."""
    return re.sub(r"\bdocs/([\w/-]+\.md)", r"[\1](../\1)", text)


def common_settings() -> set[str]:
    """Returns the settings listed in docs/deploy/small.md. Destination settings have no section prefix."""
    return {key for row in table("docs/deploy/small.md", "setting") for key in inline_code(row[0])}


def _refer_to_repeats(rows: Iterator[Row], section: str, described: dict[str, str]) -> Iterator[Row]:
    """Replaces a long description that an earlier setting has with its name. `described` maps descriptions to names."""
    for key, kind, default, meaning in rows:
        name = f"{section}.{key}" if section else key
        first = described.setdefault(meaning, name)
        is_repeat = first != name and len(meaning.split()) > _MAX_REPEATED_WORDS
        yield key, kind, default, f"See `{first}`." if is_repeat else meaning


def _table(rows: Iterator[Row], section: str, described: dict[str, str]) -> str:
    marked, above = common_settings(), "" if section in {"", "defaults"} else f"{section}."
    if not above:  # destinations have their own `retention` key, unlike the top-level section
        marked = {key for key in marked if key.partition(".")[0] not in Settings.model_fields}
    lines = [
        f"| `{key}` | {kind} | {default} | {'**Common.** ' if above + key in marked else ''}{meaning} |"
        for key, kind, default, meaning in _refer_to_repeats(rows, section, described)
    ]
    return (
        "| Key | Type | Default | Description |\n|---|---|---|---|\n" + "\n".join(lines).replace("|  |", "| |") + "\n"
    )


def _rows(section: Schema, sections: Mapping[str, Schema], prefix: str, above: str) -> Iterator[Row]:
    """Yields the table rows for a section. `prefix` starts its variable names, and `above` is its dotted path."""
    required = section.get("required", [])
    for key, schema in section["properties"].items():
        # Find a nested section, which may be required, optional, or the item type of a list or mapping.
        named = schema.get("additionalProperties") or {}
        options = (schema, *schema.get("anyOf", ()), schema.get("items", {}), named)
        if name := "".join(option.get("$ref", "") for option in options).rpartition("/")[2]:
            kind, below = ("list of mappings", "[].") if "items" in schema else ("mapping", ".NAME." if named else ".")
            meaning = schema.get("description", sections[name]["description"]).replace("\n", " ")
            yield above + key, kind + _variable(prefix, key), "", meaning
            if prefix + key.upper() != "RELAY_ENDPOINTS_RETRY":  # its row refers to the identical `defaults.retry`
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
        return "the host name" if "default" not in schema else ""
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
    return _TYPES.get(name, name).replace(f", {REFERENCE_SYNTAX}", " or reference") + _bounds(schema)


def _bounds(schema: Schema) -> str:
    signs = {"exclusiveMinimum": ">", "minimum": "≥", "maximum": "≤"}
    return " and".join(f" {sign} {schema[name]}" for name, sign in signs.items() if name in schema)
