"""The types that the command in docs/produce/schemas.md generates accept exactly the payloads that a topic can have."""

import json
import re
import shlex
import subprocess
from pathlib import Path

import pytest

from relay.model.endpoints import CatalogTopic
from relay.rules.schemas.openapi import export_catalog
from tests.support.endpoints.policy import POLICY
from tests.support.markdown import snippet
from tests.support.npm import modules
from tests.support.schema_dialects import CASES, Case
from tests.support.topic_schemas import load_valid

# The timeout is long because the test installs the npm packages.
pytestmark = pytest.mark.timeout(600)

ZOD_SCHEMAS = """
import { z } from "zod";
const card = z.object({ method: z.literal("card"), last4: z.string() }).meta({ id: "Card" });
const transfer = z.object({ method: z.literal("transfer"), iban: z.string() });
const order = z.object({
  id: z.int().positive().readonly(),
  payment: z.discriminatedUnion("method", [card, transfer]).nullable(),
  saved: card.nullish(),
  status: z.enum(["paid", "open"]).nullable(),
  currency: z.string().default("EUR"),
  metadata: z.record(z.string(), z.unknown()).optional(),
  get parent() { return order.optional(); },
});
const targets = ["draft-2020-12", "draft-7", "draft-4", "openapi-3.0"];
console.log(JSON.stringify(targets.map((target) => z.toJSONSchema(order, { target, io: "input" }))));
"""
ORDER = {"id": 1, "payment": None, "status": None}
ZOD_PAYLOADS = (
    [
        ORDER,
        ORDER | {"payment": {"method": "card", "last4": "1"}, "saved": None, "metadata": {"a": 1}, "parent": ORDER},
    ],
    [ORDER | {"payment": {"method": "card", "iban": "1"}}, ORDER | {"status": "lost"}, ORDER | {"parent": {}}],
)


def run(folder: Path, *command: str) -> subprocess.CompletedProcess[str]:
    return subprocess.run(command, cwd=folder, stdin=subprocess.DEVNULL, capture_output=True, text=True, check=False)


def test_generated_types_accept_the_valid_payloads_and_reject_the_others(tmp_path: Path) -> None:
    (tmp_path / "node_modules").symlink_to(modules("types", ("openapi-typescript@7", "typescript@5", "zod@4")))
    zod = json.loads(run(tmp_path, "node", "--input-type=module", "--eval", ZOD_SCHEMAS).stdout)
    cases = CASES | {f"Zod {number}": Case(schema, *ZOD_PAYLOADS) for number, schema in enumerate(zod)}
    cases = {name.replace(" ", "_"): case for name, case in cases.items()}
    schemas = load_valid({name: case.schema for name, case in cases.items()})
    topics = [CatalogTopic(name, "", None) for name in cases]
    (tmp_path / "webhooks.json").write_text(export_catalog("Shop", topics, schemas, POLICY))
    generated = run(tmp_path, *shlex.split(snippet("docs/produce/schemas.md", "generate").splitlines()[1]))
    assert generated.returncode == 0, generated.stderr

    payloads = [(name, each, each in case.valid) for name, case in cases.items() for each in case.valid + case.invalid]
    lines = [
        f'const p{n}: webhooks["{name}"]["post"]["requestBody"]["content"]["application/json"] = {json.dumps(payload)};'
        for n, (name, payload, _) in enumerate(payloads)
    ]
    (tmp_path / "use.ts").write_text("\n".join([*lines, 'import type { webhooks } from "./webhooks";']))
    output = run(tmp_path, "node_modules/.bin/tsc", "--strict", "--noEmit", "use.ts").stdout
    assert "webhooks.d.ts(" not in output
    rejected = {int(line) for line in re.findall(r"^use\.ts\((\d+),", output, re.MULTILINE)}
    assert [each for line, each in enumerate(payloads, 1) if (line in rejected) == each[2]] == []
