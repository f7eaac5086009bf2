"""Loads the relay's settings from a rendered chart, as a pod would see them."""

from collections.abc import Mapping
from pathlib import Path

from relay.config import Settings, load
from tests.release.chart.pod import get_manifest, pod_specs
from tests.support.chart.helm import Manifest

MOUNT = "/run/relay"


def load_pod_settings(rendered: list[Manifest], owner: str, root: Path, content: Mapping[str, str]) -> Settings:
    """Loads the configuration of the pod of `owner`; see `build_pod_environment`."""
    return load(environ=build_pod_environment(rendered, owner, root, content))


def build_pod_environment(
    rendered: list[Manifest], owner: str, root: Path, content: Mapping[str, str]
) -> dict[str, str]:
    """Returns the environment variables of a pod, and writes the pod's mounted files under `root`.

    `owner` identifies the pod, as in "Job relay-setup". `content` maps Secret names to their values. Any other Secret
    gets a placeholder value.
    """
    spec = pod_specs(rendered)[owner]
    root.mkdir(exist_ok=True)
    for volume in spec["volumes"]:
        for source in volume.get("projected", {}).get("sources", []):
            [reference] = source.values()
            for item in reference["items"]:
                file = root / MOUNT[1:] / item["path"]
                file.parent.mkdir(parents=True, exist_ok=True)
                file.write_text(content.get(reference["name"], "text") + "\n")
    name = next(volume["configMap"]["name"] for volume in spec["volumes"] if volume["name"] == "config")
    variables = {
        each["name"]: each.get("value") or content.get(each["valueFrom"]["secretKeyRef"]["name"], "text")
        for each in spec["containers"][0]["env"]
    }
    text = get_manifest(rendered, "ConfigMap", name)["data"][Path(variables["RELAY_CONFIG"]).name]
    (root / "relay.yaml").write_text(text.replace(MOUNT, f"{root}{MOUNT}"))
    return variables | {"RELAY_CONFIG": str(root / "relay.yaml")}


# Secret values by Secret name. Any other Secret gets a placeholder value.
SECRET_VALUES = {
    "relay-database": "postgresql://relay:secret@db.example/app",
    "relay-billing": "whsec_" + "QUJD" * 8,
    "relay-chat": "https://chat.example/hooks/secret",
    "relay-proxy": "http://proxy.example:3128",
    "owner": "postgresql://owner@db.example/app",
    **{name: f"host={name}" for name in ("db-north", "db-north-direct", "db-south", "db-control")},
    **{name: f"host={name}" for name in ("owner-north", "owner-tenants")},
}
