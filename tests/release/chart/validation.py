"""Validates manifests against the strict Kubernetes schemas, which reject unknown fields."""

import json
from functools import cache
from importlib.resources import files
from typing import Any

from jsonschema import Draft202012Validator  # type: ignore[import-untyped]
from referencing import Registry, Resource

from tests.release.chart import keda
from tests.release.chart.crd import SCHEMAS
from tests.support.chart.helm import Manifest

VERSIONS = [f"1.{minor}" for minor in range(27, 38)]


def schema_errors(manifest: Manifest, version: str) -> list[str]:
    """Returns a manifest's validation errors for a Kubernetes version, with their paths."""
    return list(_validate_cached(json.dumps(manifest, sort_keys=True), version))


@cache
def _validate_cached(text: str, version: str) -> list[str]:
    """Validates a manifest. The result is cached, because most manifests are identical across renders."""
    manifest = json.loads(text)
    if manifest["apiVersion"].startswith("keda.sh/"):
        return keda.schema_errors(manifest)
    errors = _validator(manifest["apiVersion"], manifest["kind"], version).iter_errors(manifest)
    return [f"{error.json_path}: {error.message}" for error in errors]


@cache
def _validator(api: str, kind: str, version: str) -> Draft202012Validator:
    if kind in SCHEMAS:
        return Draft202012Validator(SCHEMAS[kind])
    group, _, number = api.rpartition("/")
    name = f"{kind.lower()}-{group.partition('.')[0]}-{number}" if group else f"{kind.lower()}-{number}"
    return Draft202012Validator(_read(version, name), registry=_definitions(version))


@cache
def _definitions(version: str) -> Registry[Any]:
    return Resource.from_contents(_read(version, "_definitions")) @ Registry()


def _read(version: str, name: str) -> Any:
    # Read the schema directly, because the package's `validate` reloads megabytes of definitions for every manifest.
    folder = files("kubernetes_validate") / "kubernetes-json-schema" / f"v{version}.0-local-strict"
    return json.loads((folder / f"{name}.json").read_text())
