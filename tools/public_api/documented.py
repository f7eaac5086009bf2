"""Limits the baseline to the names that the manual or the OpenAPI document shows.

Commands, settings, metrics and routes have generated references, so they are all documented. The scenarios also observe
keys, fields and label values that no page mentions, and those may change in any release.
"""

import json
import re
from collections.abc import Iterable

from relay.web.admin.openapi import document
from tests.support.repository import ROOT

_MANUAL = (
    "README.md",
    "charts/*/README.md",
    "producers/*/README.md",
    "receivers/*/README.md",
    "schema/README.md",
    "docs/concepts.md",
    "docs/getting-started.md",
    *(f"docs/{section}/*.md" for section in ("deploy", "operate", "produce", "receive", "reference")),
)
# Each pattern captures the part of an entry that must be documented. Prometheus itself defines the label `le`.
_OBSERVED_NAMES = re.compile(r"(?:json|event) .*?: (.*)|log \w+: field (.*)|prometheus \w+: label (?!le\b)(.*)")
_WORD = re.compile(r"\w+")


def select_documented(entries: Iterable[str]) -> set[str]:
    """Returns the entries whose names all appear as words in the manual or the OpenAPI document."""
    pages = [page.read_text("utf-8") for pattern in _MANUAL for page in ROOT.glob(pattern)]
    # In JSON text, an escaped line break would join the `n` to the next word.
    api = json.dumps(document(multidb=True)).replace(r"\n", " ")
    # The metrics reference links to this section for the values of the label `loop`.
    loops = (ROOT / "ARCHITECTURE.md").read_text("utf-8").split("## Background loops")[1].split("\n## ")[0]
    shown = set(_WORD.findall(" ".join([*pages, api, *re.findall(r"`(\w+)`", loops)])))
    return {entry for entry in entries if shown.issuperset(_observed_names(entry))}


def _observed_names(entry: str) -> list[str]:
    match = _OBSERVED_NAMES.fullmatch(entry)
    return _WORD.findall("".join(match.groups(""))) if match else []
