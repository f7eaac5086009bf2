"""Helpers that find manifests, pod specs and containers in a rendered chart."""

from typing import Any

from tests.support.chart.helm import RELEASE, Manifest

Spec = dict[str, Any]


def get_manifest(rendered: list[Manifest], kind: str, name: str = RELEASE) -> Manifest:
    """Returns the manifest with this kind and name. Fails unless exactly one matches."""
    [found] = [each for each in rendered if (each["kind"], each["metadata"]["name"]) == (kind, name)]
    return found


def pod_specs(rendered: list[Manifest]) -> dict[str, Spec]:
    """Returns the pod spec of every workload, keyed by kind and name, as in "Job relay-setup"."""
    found = {}
    for each in rendered:
        spec = each.get("spec") or {}
        pod = spec if each["kind"] == "Pod" else spec.get("template", {}).get("spec")
        if pod:
            found[f"{each['kind']} {each['metadata']['name']}"] = dict(pod)
    return found


def containers(spec: Spec) -> list[Spec]:
    """Returns all containers of a pod, including its init containers."""
    return [*spec.get("initContainers", []), *spec["containers"]]
